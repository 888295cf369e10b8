# Adds jobs with Sidekiq, and reads them at a replica. Each round has new connections: roles.rb SENTINEL...
require "sidekiq"

Redis.silence_deprecations = true
sentinels = ARGV.map { |address| %i[host port].zip(address.split(":")).to_h }

20.times do
  settings = -> { { url: "redis://raftnode", sentinels: sentinels.shuffle } }
  pool = ConnectionPool.new(size: 1) { Redis.new(settings.call) }
  id = Sidekiq::Client.new(pool).push("class" => "Job", "args" => [])
  pool.shutdown(&:close)

  replica = Redis.new(settings.call.merge(role: :slave))
  raise "the replica lacks job #{id}" unless replica.lindex("queue:default", 0).include?(id)
  replica.close
end
