# A producer or a worker of Sidekiq. Usage: driver.rb sidekiq produce|work URL. driver.mjs describes the output.
require "sidekiq"

Redis.silence_deprecations = true
$stdout.sync = true

class Job
  include Sidekiq::Worker

  def perform(n)
    $stdout.write("ran #{n}\n")
  end
end

if Sidekiq.server?
  Sidekiq.logger = Sidekiq::Logger.new($stderr, level: :warn)
  puts "ready"
else
  _, role, ENV["REDIS_URL"] = ARGV
  exec("sidekiq", "--require", File.expand_path(__FILE__)) if role == "work"
  puts "ready"
  $stdin.each_line do |line|
    begin
      Job.perform_async(line.to_i)
    rescue Redis::BaseError => error
      warn error.inspect
      sleep 0.1
      retry
    end
    puts "acknowledged #{line.to_i}"
  end
end
