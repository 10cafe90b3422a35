// Command kvload is the load generator of benchmarks/kv.py and benchmarks/ycsb.py. It drives Quorate through its HTTP
// API, etcd through its official gRPC client and Cassandra through gocql, with the same workers and measurements.
package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"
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
	client                    *http.Client
	url, query, authorization string
}

func (s quorateStore) send(ctx context.Context, method, key string, value []byte, expected string) (string, []byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, s.url+"/"+key+"?"+s.query, bytes.NewReader(value))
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
	if err == nil && version == "" && s.query == "" {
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

func connect(kind, endpoint, query string, workers int) store {
	if kind == "cassandra" {
		return connectCassandra(endpoint)
	}
	if kind == "quorate" {
		transport := &http.Transport{MaxIdleConnsPerHost: workers, DisableCompression: true}
		bearer := "Bearer " + os.Getenv("AWS_ACCESS_KEY_ID") + ":" + os.Getenv("AWS_SECRET_ACCESS_KEY")
		return quorateStore{&http.Client{Transport: transport}, endpoint, query, bearer}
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

// taskTime returns the name and the user and system time of a process or thread (fields 2, 14 and 15 in proc(5)).
func taskTime(directory string) (name string, total time.Duration, err error) {
	stat, err := os.ReadFile(directory + "/stat")
	if err != nil {
		return "", 0, err
	}
	end := bytes.LastIndexByte(stat, ')')
	for _, field := range strings.Fields(string(stat[end+1:]))[11:13] {
		ticks, _ := strconv.Atoi(field)
		total += time.Duration(ticks) * tick
	}
	return string(stat[bytes.IndexByte(stat, '(')+1 : end]), total, nil
}

// cpuTime returns the CPU time of the processes, without that of a JVM's just-in-time compiler.
func cpuTime(pids ...string) (total time.Duration) {
	for _, pid := range pids {
		_, own, err := taskTime("/proc/" + pid)
		if err != nil {
			log.Fatal(err)
		}
		total += own
		threads, _ := filepath.Glob("/proc/" + pid + "/task/*")
		for _, thread := range threads {
			if name, own, err := taskTime(thread); err == nil && strings.Contains(name, " CompilerThre") {
				total -= own
			}
		}
	}
	return total
}

// measure lets every worker call run until a deadline, first to warm up.
func measure(workers []*worker, operation string, run func(*worker, time.Time), duration time.Duration, pids []string) map[string]any {
	warmUpEnd := time.Now().Add(duration / 5)
	inParallel(workers, func(w *worker) { run(w, warmUpEnd) })
	servers, client, start := cpuTime(pids...), cpuTime("self"), time.Now()
	inParallel(workers, func(w *worker) { run(w, start.Add(duration)) })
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

// compareOperations measures PUT, GET and compare-and-swap on keys that each belong to one worker.
func compareOperations(workers []*worker, keys, size int, duration time.Duration, pids []string) map[string]any {
	for index := range keys {
		// Random values keep compression from favouring either store.
		w := workers[index%len(workers)]
		w.entries = append(w.entries, entry{key: keyOf(index), value: randomValue(size)})
	}
	inParallel(workers, func(w *worker) {
		for index := range w.entries {
			w.fill(&w.entries[index])
		}
	})
	results := map[string]any{}
	for _, operation := range []string{"put", "get", "cas"} {
		run := func(w *worker, end time.Time) { w.run(operation, end) }
		results[operation] = measure(workers, operation, run, duration, pids)
	}
	return results
}

func main() {
	kind := flag.String("store", "", "quorate, etcd or cassandra")
	endpoints := flag.String("endpoints", "", "comma-separated addresses of the nodes, or URLs of a bucket on Quorate nodes")
	query := flag.String("query", "", "query string of each request to Quorate")
	pids := flag.String("pids", "", "comma-separated process IDs of the servers")
	count := flag.Int("concurrency", 32, "number of workers")
	keys := flag.Int("keys", 10000, "total number of keys")
	size := flag.Int("size", 1024, "size of each value in bytes, at least 8")
	duration := flag.Duration("duration", 10*time.Second, "duration of each measurement")
	name := flag.String("workload", "", "load, a, b, c or insert, instead of PUT, GET and compare-and-swap")
	rate := flag.Int("rate", 0, "requests per second of an open loop, instead of the workers")
	flag.Parse()
	if !slices.Contains([]string{"quorate", "etcd", "cassandra"}, *kind) || *count < 1 || *keys < *count || *size < 8 {
		log.Fatal("pass -store quorate, etcd or cassandra, at least one worker, one key for each worker, and a size of at least 8")
	}
	var stores []store
	for _, endpoint := range strings.Split(*endpoints, ",") {
		stores = append(stores, connect(*kind, endpoint, *query, *count))
	}
	workers := make([]*worker, *count)
	for index := range workers {
		workers[index] = &worker{store: stores[index%len(stores)]}
	}
	var results any
	switch servers := strings.Split(*pids, ","); {
	case *name == "":
		results = compareOperations(workers, *keys, *size, *duration, servers)
	case *name == "load":
		if cassandra, isCassandra := stores[0].(cassandraStore); isCassandra {
			cassandra.createTable(len(stores))
		}
		newWorkload(*name, *keys, *size).load(workers)
	case *rate > 0:
		results = newWorkload(*name, *keys, *size).openLoop(stores, *rate, *duration)
	default:
		results = measure(workers, *name, newWorkload(*name, *keys, *size).closedLoop, *duration, servers)
	}
	if err := json.NewEncoder(os.Stdout).Encode(results); err != nil {
		log.Fatal(err)
	}
}
