<?php
// Writes with Predis, and reads at a replica. Each round has new connections: roles.php SENTINEL...
require_once getenv("PREDIS") . "/usr/share/php/Predis/autoload.php";

$sentinels = array_map(fn($address) => "tcp://$address", array_slice($argv, 1));
$options = ["replication" => "sentinel", "service" => "raftnode"];

for ($round = 0; $round < 20; $round++) {
    shuffle($sentinels);
    $writer = new Predis\Client($sentinels, $options);
    $writer->getConnection()->setRetryLimit(0);
    $writer->set("predis", $round);

    // A client reads at a replica until its first write.
    shuffle($sentinels);
    $reader = new Predis\Client($sentinels, $options);
    $reader->getConnection()->setRetryLimit(0);
    if ($reader->get("predis") !== "$round" || !$reader->getConnection()->getSlaves()) {
        throw new Exception("no replica has round $round");
    }
}
