<?php
// Acquires, renews and releases a lock with a generated client, and prints the token.

namespace OpenAPI\Client;

// PHP matches a pattern against bytes, and a byte of "ß" has the number of a control character.
const RESOURCE = 'Größe';

// Debian's Guzzle and this loader stand in for Composer.
require 'GuzzleHttp/autoload.php';
spl_autoload_register(function (string $class): void {
    if (str_starts_with($class, __NAMESPACE__)) {
        require 'lib' . strtr(substr($class, strlen(__NAMESPACE__)), '\\', '/') . '.php';
    }
});

Configuration::getDefaultConfiguration()->setHost($argv[1]);
$locks = new Api\LocksApi();

$acquire = new Model\Acquire(['resource' => RESOURCE, 'client_id' => 'php', 'ttl_ms' => 3_600_000]);
$token = $locks->acquireLock($acquire)->getToken();
$renewal = new Model\BatchRenew(['op' => 'renew', 'resource' => RESOURCE, 'token' => $token]);
$result = $locks->batch(new Model\Batch(['operations' => [$renewal]]))->getResults()[0];
$result->getRenewed() ?? throw new \RuntimeException("The renewal has failed: $result");
$locks->releaseLock(new Model\Release(['resource' => RESOURCE, 'token' => $token]));
echo $token, ' ', $locks->lock(RESOURCE)->getLastToken(), "\n";
