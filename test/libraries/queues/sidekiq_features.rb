# Sidekiq's features, as an application and its producer. Usage: sidekiq_features.rb PRODUCER_URL WORKER_URL
#
# The worker is a process of its own, started as Sidekiq's documentation shows.
require "sidekiq"
require "sidekiq/api"

Redis.silence_deprecations = true
Sidekiq.options[:poll_interval_average] = 0.2

class Note
  include Sidekiq::Worker

  def perform(key, value)
    Sidekiq.redis { |redis| redis.rpush(key, value || Time.now.to_f) }
  end
end

class Flaky
  include Sidekiq::Worker
  sidekiq_options retry: 1

  def perform(key, failures)
    raise "not yet" if Sidekiq.redis { |redis| redis.incr(key) } <= failures
  end
end

class Endless
  include Sidekiq::Worker

  def perform
    Sidekiq.redis { |redis| redis.rpush("endless", "started") }
    sleep
  end
end

def wait_until
  deadline = Time.now + 90
  until yield
    raise "timed out" if Time.now > deadline
    sleep 0.05
  end
end

def check(actual, expected)
  raise "expected #{expected.inspect}, got #{actual.inspect}" unless actual == expected
end

def notes(key, count)
  wait_until { Sidekiq.redis { |redis| redis.llen(key) } >= count }
  Sidekiq.redis { |redis| redis.lrange(key, 0, -1) }
end

if __FILE__ == $PROGRAM_NAME
  ENV["REDIS_URL"] = ARGV[0]
  Note.perform_async("order", "last")
  Note.set(queue: "critical").perform_async("order", "first")
  options = %w[--concurrency 1 --queue critical --queue default --timeout 1]
  worker = spawn({"REDIS_URL" => ARGV[1]}, "sidekiq", "--require", File.expand_path(__FILE__), *options)

  check notes("order", 2), %w[first last]
  puts "passed: priorities"

  Note.perform_bulk((1..150).map { |n| ["bulk", n] })
  check notes("bulk", 150).map(&:to_i).sort, (1..150).to_a
  puts "passed: bulk adds"

  due = Time.now.to_f + 0.3
  Note.perform_at(due, "delayed", nil)
  check notes("delayed", 1).first.to_f >= due, true
  puts "passed: delays"

  Flaky.perform_async("lucky", 1)
  Flaky.perform_async("hopeless", 2)
  retries = Sidekiq::RetrySet.new
  wait_until { retries.size == 2 }
  # The first retry is 15 seconds away or more. Make it due now.
  retries.to_a.each { |job| job.reschedule(Time.now) }
  wait_until { Sidekiq::DeadSet.new.size == 1 && Sidekiq.redis { |redis| redis.get("lucky") } == "2" }
  check Sidekiq::DeadSet.new.first.args, ["hopeless", 2]
  puts "passed: retries"

  wait_until { Sidekiq::ProcessSet.new.size == 1 }
  Endless.perform_async
  notes("endless", 1)
  Process.kill("TERM", worker)
  check Process.wait2(worker).last.exitstatus, 0
  check Sidekiq::Queue.new.map(&:klass), ["Endless"]
  puts "passed: unfinished jobs at shutdown"

  stats = Sidekiq::Stats.new
  check [stats.processed >= 157, stats.failed >= 3, stats.enqueued, stats.dead_size], [true, true, 1, 1]
  puts "passed: statistics"

  Sidekiq::Queue.new.clear
  Sidekiq::DeadSet.new.clear
  stats = Sidekiq::Stats.new
  check [stats.enqueued, stats.dead_size], [0, 0]
  puts "passed: cleaning"
end
