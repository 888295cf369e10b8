<?php
// Overfills a cache of 50 keys with Symfony's tagged items: symfony_tags.php URL URL URL
require_once "Symfony/Component/Cache/autoload.php";

use Symfony\Component\Cache\Adapter\{RedisAdapter, RedisTagAwareAdapter};

function check(bool $holds, string $what): void
{
    if (!$holds) {
        throw new Exception($what);
    }
}

$connect = fn (string $url) => new RedisTagAwareAdapter(RedisAdapter::createConnection($url), "shop");
[$one, $two, $three] = array_map($connect, array_slice($argv, 1));
$one->save($one->getItem("price")->set(3)->tag("tea"));
for ($page = 0; $page < 100; $page++) {
    $one->save($one->getItem("page$page")->set($page)->tag("pages"));
    // This keeps the item recent, but not the set of its tag.
    $one->save($one->getItem("price")->tag("tea"));
}
check(!$two->hasItem("page0") && $two->hasItem("page99"), "the oldest pages are evicted");
check($two->getItem("price")->get() === 3, "the price is cached");
$two->invalidateTags(["tea"]);
check(!$three->hasItem("price"), "its tag still finds it");
