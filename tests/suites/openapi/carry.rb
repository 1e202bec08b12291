# Acquires, renews and releases a lock with a generated client, and prints the token.
require "openapi_client"
include OpenapiClient

RESOURCE = "Größe"

OpenapiClient.configure { |settings| settings.scheme, settings.host = ARGV[0].split("://") }
locks = LocksApi.new

token = locks.acquire_lock(Acquire.new(resource: RESOURCE, client_id: "ruby", ttl_ms: 3_600_000)).token
renewal = BatchRenew.new(op: "renew", resource: RESOURCE, token: token)
result = locks.batch(Batch.new(operations: [renewal])).results.first
abort "The renewal has failed: #{result}" unless result.renewed
locks.release_lock(Release.new(resource: RESOURCE, token: token))
puts "#{token} #{locks.lock(RESOURCE).last_token}"
