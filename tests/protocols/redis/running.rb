# Keeps a Sidekiq queue running: running.rb URL BACKLOG
#
# It adds the backlog. The first line of its input starts a producer and a worker, and the second stops the producer.
# It prints "added N" and "ran N" for each job, and "stopped 0" after the last one was added.
ENV["REDIS_URL"] = ARGV[0]
require "sidekiq"
require "sidekiq/cli"
require "sidekiq/launcher"

Redis.silence_deprecations = true
Sidekiq.logger = Logger.new($stderr, level: :error)
$stdout.sync = true

class Job
  include Sidekiq::Worker

  def perform(number) = $stdout.write("ran #{number}\n")
end

def add(number)
  Job.perform_async(number)
  $stdout.write("added #{number}\n")
end

backlog = ARGV[1].to_i
backlog.times { add(_1) }
$stdin.gets

Sidekiq.options.merge!(queues: ["default"], concurrency: 2)
Sidekiq::Launcher.new(Sidekiq.options).run

stop = Thread.new { $stdin.gets }
backlog.step do |number|
  break if stop.join(0.02)

  add(number)
end
$stdout.write("stopped 0\n")
sleep
