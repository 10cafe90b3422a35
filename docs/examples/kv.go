// A shopping cart, a counter and a lease on Quorate's key-value API, with only the standard library.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

var client = http.Client{Timeout: 30 * time.Second}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// call sends one request, and returns the body and the ETag. The ETag is empty if a condition failed.
func call(method, path, body string, headers map[string]string) ([]byte, string) {
	request := must(http.NewRequest(method, os.Getenv("QUORATE_KV_URL")+"/kv/v1/"+path, strings.NewReader(body)))
	request.Header.Set("Authorization", "Bearer "+os.Getenv("AWS_ACCESS_KEY_ID")+":"+os.Getenv("AWS_SECRET_ACCESS_KEY"))
	for name, value := range headers {
		request.Header.Set(name, value)
	}
	response := must(client.Do(request))
	defer response.Body.Close()
	content := must(io.ReadAll(response.Body))
	if response.StatusCode == http.StatusPreconditionFailed {
		return nil, ""
	} else if response.StatusCode >= 300 {
		log.Fatalf("%s %s: %s", method, path, content)
	}
	return content, response.Header.Get("ETag")
}

// update changes a set or a counter, and returns its value. Concurrent updates merge by themselves.
func update[T any](key, change string) T {
	content, _ := call("POST", "shop/"+url.PathEscape(key), change, nil)
	var result struct{ Value T }
	err := json.Unmarshal(content, &result)
	return must(result.Value, err)
}

// holdLease acquires a lease for 30 seconds, or renews it. It returns the new ETag, or "" if another client has it.
func holdLease(name, holder, etag string) string {
	headers := map[string]string{"X-Quorate-TTL": "30", "If-Match": etag}
	if etag == "" {
		headers = map[string]string{"X-Quorate-TTL": "30", "If-None-Match": "*"}
	}
	_, next := call("PUT", "leases/"+url.PathEscape(name), holder, headers)
	return next
}

func releaseLease(name, etag string) {
	call("DELETE", "leases/"+url.PathEscape(name), "", map[string]string{"If-Match": etag})
}

func main() {
	call("PUT", "shop?kv=siblings", "", nil)
	call("PUT", "leases?kv=strong", "", nil)

	update[[]string]("carts/go", `{"add": ["milk", "tea", "bread"]}`)
	fmt.Println("cart:", strings.Join(update[[]string]("carts/go", `{"remove": ["tea"]}`), " "))

	fmt.Println("visits:", update[int64]("visits/go", `{"increment": 1}`))

	me := fmt.Sprint(rand.Uint64())
	if lease := holdLease("go", me, ""); lease != "" {
		fmt.Println("lease: acquired")
		if holdLease("go", "rival", "") == "" {
			fmt.Println("rival: rejected")
		}
		if lease = holdLease("go", me, lease); lease != "" {
			fmt.Println("lease: renewed")
			releaseLease("go", lease)
		}
	}
}
