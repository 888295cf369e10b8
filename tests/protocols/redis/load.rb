# Adds jobs with Sidekiq while a worker runs them, and prints their rate: load.rb URL COUNT
ENV["REDIS_URL"] = ARGV[0]
require "sidekiq"
require "sidekiq/cli"
require "sidekiq/launcher"

PRODUCERS = 4
COUNT = ARGV[1].to_i
DONE = Queue.new
Redis.silence_deprecations = true
Sidekiq.logger = Logger.new($stderr, level: :error)

class Job
  include Sidekiq::Worker

  def perform(number) = DONE << number
end

def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

Sidekiq.options.merge!(queues: ["default"], concurrency: 10)
Sidekiq::Launcher.new(Sidekiq.options).run
began = now
PRODUCERS.times do |first|
  Thread.new { first.step(COUNT - 1, PRODUCERS) { Job.perform_async(_1) } }
end
COUNT.times { DONE.pop }
puts COUNT / (now - began)
$stdout.flush
exit!(0)
