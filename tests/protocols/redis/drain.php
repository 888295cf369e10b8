<?php
// Adds jobs with Laravel, or runs them: drain.php URL add|work COUNT
//
// Each job is released once. A worker prints the number of each job that succeeds.
foreach (["Container", "Events", "Bus", "Redis", "Queue"] as $part) {
    require_once "Illuminate/$part/autoload.php";
}
[, $url, $mode, $count] = $argv;
$container = new Illuminate\Container\Container();
$redis = new Illuminate\Redis\RedisManager($container, "phpredis", ["default" => ["url" => $url]]);
$queue = new Illuminate\Queue\RedisQueue($redis, "default", null, 60, 1);
$queue->setContainer($container);
for ($done = 0; $done < $count;) {
    if ($mode === "add") {
        $queue->push("Job@run", [$done++]);
    } elseif ($job = $queue->pop()) {
        if ($job->attempts() === 1) {
            $job->release(0);
        } else {
            $job->delete();
            echo $job->payload()["data"][0], "\n";
            $done++;
        }
    }
}
