// Round measures a Go side as round.ts does the others, and prints the same figures.
// Arguments: the side, the workload, the URL, the number of latency samples and the backlog.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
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

func main() {
	name, workload, url := os.Args[1], os.Args[2], os.Args[3]
	samples, backlog := must(strconv.Atoi(os.Args[4])), must(strconv.Atoi(os.Args[5]))
	ctx, inTransaction := context.Background(), workload == "write"
	pool := must(pgxpool.New(ctx, url+"?pool_max_conns=10"))
	defer pool.Close()
	must(pool.Exec(ctx, "CREATE TABLE effects (n integer PRIMARY KEY)"))

	var mutex sync.Mutex
	var sentAt []time.Time
	var latencies []time.Duration
	var warmAt time.Time
	s := sides[name](ctx, pool, inTransaction, func(ctx context.Context, tx pgx.Tx, j job) error {
		err := workloads[workload](ctx, tx, j)
		mutex.Lock()
		defer mutex.Unlock()
		if latencies = append(latencies, time.Since(sentAt[j.N])); len(latencies) == backlog/10 {
			warmAt = time.Now()
		}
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

	send(backlog)
	must(pool.Exec(ctx, "VACUUM ANALYZE"))
	began := time.Now()
	check(s.start(ctx))
	awaitCommits()
	figures := map[string]float64{
		"per_s":       0.9 * float64(backlog) / time.Since(warmAt).Seconds(),
		"whole_per_s": float64(backlog) / time.Since(began).Seconds(),
		"p50_ms":      0, "p99_ms": 0,
	}
	if inTransaction {
		time.Sleep(time.Second)
		for range samples {
			next := time.After(25*time.Millisecond + rand.N(50*time.Millisecond))
			send(1)
			<-next
		}
		awaitCommits()
		sorted := slices.Sorted(slices.Values(latencies[backlog:]))
		figures["p50_ms"], figures["p99_ms"] = 1000*sorted[samples/2].Seconds(), 1000*sorted[samples*99/100].Seconds()
	}
	figures["child_mib"] = childMiB()
	check(s.stop(ctx))
	check(json.NewEncoder(os.Stdout).Encode(figures))
}

func childMiB() float64 {
	ofChild := regexp.MustCompile(fmt.Sprintf(`(?s)PPid:\s*%d\n.*VmHWM:\s*(\d+)`, os.Getpid()))
	for _, path := range must(filepath.Glob("/proc/[0-9]*/status")) {
		status, _ := os.ReadFile(path) // The process may have ended.
		if peak := ofChild.FindSubmatch(status); peak != nil {
			return must(strconv.ParseFloat(string(peak[1]), 64)) / 1024
		}
	}
	return 0
}
