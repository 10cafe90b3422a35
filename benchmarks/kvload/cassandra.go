package main

import (
	"context"
	"log"
	"time"

	"github.com/gocql/gocql"
)

// A cassandraStore sends every request to one node at the level QUORUM, and never repeats it.
type cassandraStore struct{ session *gocql.Session }

func (s cassandraStore) put(ctx context.Context, key string, value []byte, _ string) (string, error) {
	return "", s.session.Query("INSERT INTO bench.kv (key, value) VALUES (?, ?)", key, value).WithContext(ctx).Exec()
}

func (s cassandraStore) get(ctx context.Context, key string) (value []byte, err error) {
	err = s.session.Query("SELECT value FROM bench.kv WHERE key = ?", key).WithContext(ctx).Scan(&value)
	return value, err
}

func connectCassandra(address string) cassandraStore {
	cluster := gocql.NewCluster(address)
	cluster.HostFilter = gocql.WhiteListHostFilter(address)
	cluster.Consistency, cluster.ProtoVersion = gocql.Quorum, 4
	cluster.Timeout, cluster.ConnectTimeout = requestTimeout, requestTimeout
	// Coalescing delays each request of a light load.
	cluster.WriteCoalesceWaitTime = 0
	session, err := cluster.CreateSession()
	if err != nil {
		log.Fatal(err)
	}
	return cassandraStore{session}
}

// createTable waits until all nodes know each other, because a schema change reaches only those.
func (s cassandraStore) createTable(nodes int) {
	for deadline := time.Now().Add(requestTimeout); ; time.Sleep(time.Second) {
		peers := 0
		if err := s.session.Query("SELECT count(*) FROM system.peers").Scan(&peers); err == nil && peers+1 >= nodes {
			break
		} else if time.Now().After(deadline) {
			log.Fatalf("Cassandra has %d of %d nodes: %v", peers+1, nodes, err)
		}
	}
	for _, statement := range []string{
		"CREATE KEYSPACE IF NOT EXISTS bench WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
		"CREATE TABLE IF NOT EXISTS bench.kv (key text PRIMARY KEY, value blob)",
	} {
		if err := s.session.Query(statement).Exec(); err != nil {
			log.Fatal(err)
		}
	}
}
