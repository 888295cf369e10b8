# Adds jobs with Sidekiq, or runs them: drain.rb URL add|work COUNT
#
# Each job adds delayed jobs until the cluster refuses one, and so fails once. A worker prints the number of each job that succeeds.
url, mode, count = ARGV
ENV["REDIS_URL"] = url
require "sidekiq"
require "sidekiq/cli"
require "sidekiq/launcher"

Redis.silence_deprecations = true
Sidekiq.logger = Logger.new($stderr, level: :error)
DONE = Queue.new

class Job
  include Sidekiq::Worker
  FAILED = Hash.new(false)

  def perform(number)
    return DONE << number if FAILED[number]

    FAILED[number] = true
    20.times { Job.perform_in(3600, "x" * 4000) }
    raise "the first attempt"
  end
end

# A retry would wait for 15 seconds.
Sidekiq::JobRetry.prepend(Module.new { def delay_for(*) = 0 })
Sidekiq::Scheduled::Poller.prepend(Module.new { def initial_wait = nil })

if mode == "add"
  count.to_i.times { Job.perform_async(_1) }
else
  Sidekiq.options.merge!(queues: ["default"], concurrency: 5, poll_interval_average: 0.05)
  Sidekiq::Launcher.new(Sidekiq.options).run
  count.to_i.times { puts DONE.pop }
end
$stdout.flush
exit!(0)
