// Round runs a Go side as round.ts does the others, with the same argument and output.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// workloads get a transaction only for "write".
var workloads = map[string]handler{
	"write": func(ctx context.Context, tx pgx.Tx, j job) error {
		_, err := tx.Exec(ctx, "INSERT INTO effects VALUES ($1)", j.N)
		return err
	},
	"call": func(context.Context, pgx.Tx, job) error {
		time.Sleep(50*time.Millisecond + rand.N(100*time.Millisecond))
		return nil
	},
	"empty": func(context.Context, pgx.Tx, job) error { return nil },
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

var plan struct {
	Name, Workload, Traffic, URL string
	Backlog, Samples             int
	Rate                         float64
}

// mark waits until the meter has read its counters.
func mark(reached string) {
	fmt.Printf("%q\n", reached)
	must(os.Stdin.Read(make([]byte, 1)))
}

func main() {
	check(json.Unmarshal([]byte(os.Args[1]), &plan))
	name, workload, samples, backlog := plan.Name, plan.Workload, plan.Samples, plan.Backlog
	ctx, inTransaction := context.Background(), workload == "write"
	pool := must(pgxpool.New(ctx, plan.URL+"?pool_max_conns=10"))
	defer pool.Close()
	must(pool.Exec(ctx, "CREATE TABLE effects (n integer PRIMARY KEY)"))

	var mutex sync.Mutex
	var sentAt, handledAt []time.Time
	var latencies []time.Duration
	s := sides[name](ctx, pool, inTransaction, func(ctx context.Context, tx pgx.Tx, j job) error {
		err := workloads[workload](ctx, tx, j)
		mutex.Lock()
		defer mutex.Unlock()
		handledAt, latencies = append(handledAt, time.Now()), append(latencies, time.Since(sentAt[j.N]))
		return err
	})
	send := func(count int) {
		jobs := make([]job, count)
		mutex.Lock()
		for i := range jobs {
			jobs[i] = job{len(sentAt), fmt.Sprint("key-", len(sentAt)%1000), strings.Repeat("x", 216)}
			sentAt = append(sentAt, time.Now())
		}
		mutex.Unlock()
		check(pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return s.send(tx, jobs) }))
	}
	awaitCommits := func() {
		for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(5 * time.Millisecond) {
			mutex.Lock()
			sent, done := len(sentAt), len(latencies)
			mutex.Unlock()
			if done == sent && inTransaction {
				check(pool.QueryRow(ctx, "SELECT count(*) FROM effects").Scan(&done))
			}
			if done == sent {
				return
			} else if done > sent || time.Now().After(deadline) {
				log.Fatalf("%s handled %d of %d messages", name, done, sent)
			}
		}
	}

	drain := func(isBurst bool) map[string]float64 {
		if isBurst {
			check(s.start(ctx))
			send(backlog / 10)
			awaitCommits()
			time.Sleep(2 * time.Second)
			must(pool.Exec(ctx, "VACUUM ANALYZE"))
		}
		mark("filling")
		send(backlog)
		mark("filled")
		if !isBurst {
			must(pool.Exec(ctx, "VACUUM ANALYZE"))
		}
		mark("working")
		began := time.Now()
		if !isBurst {
			check(s.start(ctx))
		}
		awaitCommits()
		warmAt := handledAt[len(handledAt)-backlog+backlog/10-1]
		return map[string]float64{
			"per_s":       0.9 * float64(backlog) / time.Since(warmAt).Seconds(),
			"whole_per_s": float64(backlog) / time.Since(began).Seconds(),
		}
	}
	live := func() map[string]float64 {
		// A whole backlog comes first, so that the p99 shows any stall from the cleanup after it.
		send(backlog)
		must(pool.Exec(ctx, "VACUUM ANALYZE"))
		check(s.start(ctx))
		awaitCommits()
		time.Sleep(time.Second)
		mark("working")
		began, gap := time.Now(), time.Duration(float64(time.Second)/plan.Rate)
		for range samples {
			next := time.After(gap/2 + rand.N(gap))
			send(1)
			<-next
		}
		awaitCommits()
		sorted := slices.Sorted(slices.Values(latencies[backlog:]))
		return map[string]float64{
			"per_s":  float64(samples) / time.Since(began).Seconds(),
			"p50_ms": 1000 * sorted[samples/2].Seconds(),
			"p99_ms": 1000 * sorted[samples*99/100].Seconds(),
		}
	}

	var timings map[string]float64
	if plan.Traffic == "live" {
		timings = live()
	} else {
		timings = drain(plan.Traffic == "burst")
	}
	mark("done")
	check(s.stop(ctx))
	check(json.NewEncoder(os.Stdout).Encode(timings))
}
