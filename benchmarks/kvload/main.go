// Command kvload is the load generator of benchmarks/kv.py. It drives Quorate through its HTTP API and etcd through
// its official gRPC client, with the same workers, keys, values and measurements.
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

const (
	requestTimeout = 30 * time.Second
	failureDelay   = 20 * time.Millisecond
	// The unit of CPU times in /proc/PID/stat.
	tick = 10 * time.Millisecond
)

// A store is the client of one node. A version is an ETag or a revision.
type store interface {
	// put writes a key and returns its new version. If expected is not empty, the write is a compare-and-swap.
	put(ctx context.Context, key string, value []byte, expected string) (string, error)
	// get reads a key with a linearizable read.
	get(ctx context.Context, key string) ([]byte, error)
}

type quorateStore struct {
	client             *http.Client
	url, authorization string
}

func (s quorateStore) send(ctx context.Context, method, key string, value []byte, expected string) (string, []byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, s.url+"/"+key, bytes.NewReader(value))
	if err != nil {
		return "", nil, err
	}
	request.Header.Set("Authorization", s.authorization)
	if expected != "" {
		request.Header.Set("If-Match", expected)
	}
	response, err := s.client.Do(request)
	if err != nil {
		return "", nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= 300 {
		err = errors.New(response.Status)
	}
	return response.Header.Get("ETag"), body, err
}

func (s quorateStore) put(ctx context.Context, key string, value []byte, expected string) (string, error) {
	version, _, err := s.send(ctx, http.MethodPut, key, value, expected)
	if err == nil && version == "" {
		err = errors.New("the response has no ETag")
	}
	return version, err
}

func (s quorateStore) get(ctx context.Context, key string) ([]byte, error) {
	_, value, err := s.send(ctx, http.MethodGet, key, nil, "")
	return value, err
}

type etcdStore struct{ client *etcd.Client }

func (s etcdStore) put(ctx context.Context, key string, value []byte, expected string) (string, error) {
	if expected == "" {
		response, err := s.client.Put(ctx, key, string(value))
		if err != nil {
			return "", err
		}
		return strconv.FormatInt(response.Header.Revision, 10), nil
	}
	revision, err := strconv.ParseInt(expected, 10, 64)
	if err != nil {
		return "", err
	}
	unchanged := etcd.Compare(etcd.ModRevision(key), "=", revision)
	response, err := s.client.Txn(ctx).If(unchanged).Then(etcd.OpPut(key, string(value))).Commit()
	if err != nil {
		return "", err
	}
	if !response.Succeeded {
		return "", errors.New("the comparison failed")
	}
	return strconv.FormatInt(response.Header.Revision, 10), nil
}

func (s etcdStore) get(ctx context.Context, key string) ([]byte, error) {
	response, err := s.client.Get(ctx, key)
	if err != nil || len(response.Kvs) == 0 {
		return nil, err
	}
	return response.Kvs[0].Value, nil
}

func connect(kind, endpoint string, workers int) store {
	if kind == "quorate" {
		transport := &http.Transport{MaxIdleConnsPerHost: workers, DisableCompression: true}
		bearer := "Bearer " + os.Getenv("AWS_ACCESS_KEY_ID") + ":" + os.Getenv("AWS_SECRET_ACCESS_KEY")
		return quorateStore{&http.Client{Transport: transport}, endpoint, bearer}
	}
	client, err := etcd.New(etcd.Config{Endpoints: []string{endpoint}, DialTimeout: requestTimeout})
	if err != nil {
		log.Fatal(err)
	}
	return etcdStore{client}
}

// An entry is a key with the value and version of its last write.
type entry struct {
	key, version string
	value        []byte
}

// A worker sends one request at a time to one node. No other worker uses its keys.
type worker struct {
	store     store
	entries   []entry
	latencies []time.Duration
	failures  []error
}

func (w *worker) perform(operation string, e *entry) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	if operation == "get" {
		value, err := w.store.get(ctx, e.key)
		if err == nil && !bytes.Equal(value, e.value) {
			err = errors.New("the read did not return the last write")
		}
		return err
	}
	expected := ""
	if operation == "cas" {
		expected = e.version
	}
	binary.BigEndian.PutUint64(e.value, binary.BigEndian.Uint64(e.value)+1)
	e.version, err = w.store.put(ctx, e.key, e.value, expected)
	return err
}

// fill writes an entry until the write succeeds, so that its value and version are known.
func (w *worker) fill(e *entry) {
	for attempt := 1; ; attempt++ {
		err := w.perform("put", e)
		if err == nil {
			return
		}
		if attempt == 100 {
			log.Fatalf("cannot write %s: %v", e.key, err)
		}
		time.Sleep(failureDelay)
	}
}

func (w *worker) run(operation string, end time.Time) {
	w.latencies, w.failures = w.latencies[:0], nil
	for count := 0; time.Now().Before(end); count++ {
		e, start := &w.entries[count%len(w.entries)], time.Now()
		if err := w.perform(operation, e); err != nil {
			w.failures = append(w.failures, err)
			time.Sleep(failureDelay)
			w.fill(e)
		} else {
			w.latencies = append(w.latencies, time.Since(start))
		}
	}
}

func inParallel(workers []*worker, work func(*worker)) {
	var group sync.WaitGroup
	for _, w := range workers {
		group.Add(1)
		go func() {
			defer group.Done()
			work(w)
		}()
	}
	group.Wait()
}

// cpuTime returns the user and system time of the processes (fields 14 and 15 in proc(5)).
func cpuTime(pids ...string) (total time.Duration) {
	for _, pid := range pids {
		stat, err := os.ReadFile("/proc/" + pid + "/stat")
		if err != nil {
			log.Fatal(err)
		}
		for _, field := range strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))[11:13] {
			ticks, _ := strconv.Atoi(field)
			total += time.Duration(ticks) * tick
		}
	}
	return total
}

func measure(workers []*worker, operation string, duration time.Duration, pids []string) map[string]any {
	warmUpEnd := time.Now().Add(duration / 5)
	inParallel(workers, func(w *worker) { w.run(operation, warmUpEnd) })
	servers, client, start := cpuTime(pids...), cpuTime("self"), time.Now()
	inParallel(workers, func(w *worker) { w.run(operation, start.Add(duration)) })
	elapsed := time.Since(start)
	servers, client = cpuTime(pids...)-servers, cpuTime("self")-client
	var latencies []time.Duration
	var failures []error
	for _, w := range workers {
		latencies, failures = append(latencies, w.latencies...), append(failures, w.failures...)
	}
	if len(latencies) == 0 {
		log.Fatalf("no %s succeeded: %v", operation, failures[:min(1, len(failures))])
	}
	if len(failures) > 0 {
		log.Printf("%d of the %s requests failed, the first with: %v", len(failures), operation, failures[0])
	}
	slices.Sort(latencies)
	requests := float64(len(latencies))
	return map[string]any{
		"per_second":    requests / elapsed.Seconds(),
		"p50_ms":        latencies[len(latencies)/2].Seconds() * 1e3,
		"p99_ms":        latencies[len(latencies)*99/100].Seconds() * 1e3,
		"server_cpu_us": servers.Seconds() * 1e6 / requests,
		"client_cpu_us": client.Seconds() * 1e6 / requests,
		"failures":      len(failures),
	}
}

func main() {
	kind := flag.String("store", "", "quorate or etcd")
	endpoints := flag.String("endpoints", "", "comma-separated URLs of etcd members, or of a bucket on Quorate nodes")
	pids := flag.String("pids", "", "comma-separated process IDs of the servers")
	count := flag.Int("concurrency", 32, "number of workers")
	keys := flag.Int("keys", 10000, "total number of keys")
	size := flag.Int("size", 1024, "size of each value in bytes, at least 8")
	duration := flag.Duration("duration", 10*time.Second, "duration of each measurement")
	flag.Parse()
	if (*kind != "quorate" && *kind != "etcd") || *count < 1 || *keys < *count || *size < 8 {
		log.Fatal("pass -store quorate or etcd, at least one worker, one key for each worker, and a size of at least 8")
	}
	var stores []store
	for _, endpoint := range strings.Split(*endpoints, ",") {
		stores = append(stores, connect(*kind, endpoint, *count))
	}
	workers := make([]*worker, *count)
	for index := range workers {
		workers[index] = &worker{store: stores[index%len(stores)]}
	}
	for index := range *keys {
		// Random values keep compression from favouring either store.
		e, w := entry{key: fmt.Sprintf("key-%09d", index), value: make([]byte, *size)}, workers[index%*count]
		rand.Read(e.value)
		w.entries = append(w.entries, e)
	}
	inParallel(workers, func(w *worker) {
		for index := range w.entries {
			w.fill(&w.entries[index])
		}
	})
	results := map[string]any{}
	for _, operation := range []string{"put", "get", "cas"} {
		results[operation] = measure(workers, operation, *duration, strings.Split(*pids, ","))
	}
	if err := json.NewEncoder(os.Stdout).Encode(results); err != nil {
		log.Fatal(err)
	}
}
