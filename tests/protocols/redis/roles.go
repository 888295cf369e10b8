// Writes and reads with go-redis. Each round has new connections: roles SENTINEL...
package main

import (
	"log"
	"math/rand"
	"os"

	"gopkg.in/redis.v5"
)

func main() {
	sentinels := os.Args[1:]

	for round := int64(0); round < 20; round++ {
		rand.Shuffle(len(sentinels), func(a, b int) {
			sentinels[a], sentinels[b] = sentinels[b], sentinels[a]
		})
		master := redis.NewFailoverClient(&redis.FailoverOptions{
			MasterName:    "raftnode",
			SentinelAddrs: sentinels,
		})

		if err := master.Set("go-redis", round, 0).Err(); err != nil {
			log.Fatal(err)
		}
		if stored, err := master.Get("go-redis").Int64(); err != nil || stored != round {
			log.Fatal("the master lacks round ", round, ": ", err)
		}
		master.Close()
	}
}
