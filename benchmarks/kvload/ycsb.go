package main

import (
	"context"
	cryptorand "crypto/rand"
	"errors"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"sort"
	"sync"
	"sync/atomic"
	"time"
)

// The skew of YCSB's Zipfian distribution.
const zipfianConstant = 0.99

// The share of reads in each of YCSB's core workloads, and in a workload of new keys.
var readShares = map[string]float64{"a": 0.5, "b": 0.95, "c": 1, "insert": 0}

// A workload chooses requests. All workers share its keys, so popular keys are contended.
type workload struct {
	name string
	size int
	// The sum of the weights of the keys up to each rank.
	weights []float64
}

func newWorkload(name string, keys, size int) workload {
	if _, isKnown := readShares[name]; !isKnown && name != "load" {
		log.Fatalf("unknown workload %q: use load, a, b, c or insert", name)
	}
	weights, sum := make([]float64, keys), 0.0
	for rank := range weights {
		sum += math.Pow(float64(rank+1), -zipfianConstant)
		weights[rank] = sum
	}
	return workload{name, size, weights}
}

func keyOf(rank int) string { return fmt.Sprintf("key-%09d", rank) }

func (w workload) write(ctx context.Context, s store, key string) error {
	_, err := s.put(ctx, key, randomValue(w.size), "")
	return err
}

func (w workload) perform(s store) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	if w.name == "insert" {
		return w.write(ctx, s, fmt.Sprintf("new-%016x", rand.Uint64()))
	}
	key := keyOf(sort.SearchFloat64s(w.weights, rand.Float64()*w.weights[len(w.weights)-1]))
	if rand.Float64() >= readShares[w.name] {
		return w.write(ctx, s, key)
	}
	value, err := s.get(ctx, key)
	if err == nil && len(value) != w.size {
		err = errors.New("the read did not return one value")
	}
	return err
}

// load writes every key once.
func (w workload) load(workers []*worker) {
	var next atomic.Int64
	inParallel(workers, func(one *worker) {
		for rank := int(next.Add(1)) - 1; rank < len(w.weights); rank = int(next.Add(1)) - 1 {
			one.fill(&entry{key: keyOf(rank), value: randomValue(w.size)})
		}
	})
}

func randomValue(size int) []byte {
	value := make([]byte, size)
	cryptorand.Read(value)
	return value
}

// closedLoop sends one request after the other until end.
func (w workload) closedLoop(one *worker, end time.Time) {
	one.latencies, one.failures = one.latencies[:0], nil
	for start := time.Now(); start.Before(end); start = time.Now() {
		if err := w.perform(one.store); err != nil {
			one.failures = append(one.failures, err)
			time.Sleep(failureDelay)
		} else {
			one.latencies = append(one.latencies, time.Since(start))
		}
	}
}

// openLoop starts requests at a fixed rate, whether or not earlier ones have finished. It returns the due time in
// seconds and the latency in milliseconds of each. A latency counts from the due time, and is negative after an error.
func (w workload) openLoop(stores []store, rate int, duration time.Duration) [][2]float64 {
	results, start := make([][2]float64, int(duration.Seconds()*float64(rate))), time.Now()
	var group sync.WaitGroup
	var firstError sync.Once
	for index := range results {
		due := time.Duration(index) * time.Second / time.Duration(rate)
		time.Sleep(time.Until(start.Add(due)))
		group.Add(1)
		go func() {
			defer group.Done()
			sign := 1.0
			if err := w.perform(stores[index%len(stores)]); err != nil {
				sign = -1
				firstError.Do(func() { log.Printf("the first error came at %v: %v", due, err) })
			}
			results[index] = [2]float64{due.Seconds(), sign * (time.Since(start) - due).Seconds() * 1e3}
		}()
	}
	group.Wait()
	return results
}
