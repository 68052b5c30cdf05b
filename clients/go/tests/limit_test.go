package tests

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"sendoff"
)

var oneAtOnce = sendoff.Limit{Name: "crm", Running: 1}

// tenantService notes the most calls that each tenant had at once. A call waits until every tenant has made one.
type tenantService struct {
	mutex          sync.Mutex
	running, peaks map[string]int
	everyoneCalled sync.WaitGroup
}

func newTenantService(tenantCount int) *tenantService {
	service := &tenantService{running: map[string]int{}, peaks: map[string]int{}}
	service.everyoneCalled.Add(tenantCount)
	return service
}

func (s *tenantService) call(_ context.Context, d *sendoff.Delivery, _ string) error {
	s.count(d.Headers["tenant"], 1)
	defer s.count(d.Headers["tenant"], -1)

	s.everyoneCalled.Wait()
	time.Sleep(30 * time.Millisecond)
	return nil
}

func (s *tenantService) count(tenant string, change int) {
	s.mutex.Lock()
	defer s.mutex.Unlock()

	if s.peaks[tenant] == 0 {
		s.everyoneCalled.Done()
	}
	s.running[tenant] += change
	s.peaks[tenant] = max(s.peaks[tenant], s.running[tenant])
}

func (s *tenantService) expectPeaks(t *testing.T, want map[string]int) {
	t.Helper()
	s.mutex.Lock()
	defer s.mutex.Unlock()
	equal(t, s.peaks, want)
}

func (a *app[Tx]) sendFor(tenant string, count int) {
	var messages []sendoff.Message
	for _, number := range numbered(count) {
		messages = append(messages, sendoff.Message{Topic: "jobs", ID: tenant + number, JSON: "", Headers: map[string]string{"tenant": tenant}})
	}
	a.do(func(tx Tx) error { return errorOf(a.client.SendAll(a.ctx, tx, messages)) })
}

func ignoreJob(context.Context, *sendoff.Delivery, string) error { return nil }

func TestLimitIsSharedByTwoWorkers(t *testing.T) {
	a, service := onPgx(t), newTenantService(1)
	for range 2 {
		worker := a.worker(sendoff.WorkerConfig{})
		sendoff.SubscribeWithoutTx(worker, subscriber(sendoff.Subscriber{Concurrency: 4}), service.call).Limit(oneAtOnce)
		a.start(worker)
	}

	a.sendFor("a", 8)
	a.settle()
	service.expectPeaks(t, map[string]int{"a": 1})
}

func TestLimitSpacesStarts(t *testing.T) {
	a := onPgx(t)
	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.SubscribeWithoutTx(worker, subscriber(sendoff.Subscriber{}), ignoreJob).Limit(sendoff.Limit{Name: "crm", Rate: 10, Per: 2 * time.Second})
	a.start(worker)

	began := time.Now()
	a.sendFor("a", 6)
	a.settle()

	// Five gaps of 200 ms, less one for the difference between the clocks.
	if elapsed := time.Since(began); elapsed < 800*time.Millisecond {
		t.Fatalf("it took only %v", elapsed)
	}
}

func TestGroupOfASecondTenantDoesNotWaitForTheFirstsBacklog(t *testing.T) {
	a, handled := onPgx(t), make(chan string, 31)
	allAreWaiting, release := context.WithCancel(a.ctx)
	defer release()

	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.SubscribeWithoutTx(worker, subscriber(sendoff.Subscriber{Concurrency: 1}), func(_ context.Context, d *sendoff.Delivery, _ string) error {
		<-allAreWaiting.Done()
		handled <- d.Headers["tenant"]
		return nil
	}).GroupBy("tenant")
	a.start(worker)

	// Messages that become deliveries together have no order, so the second tenant's must come later.
	a.sendFor("a", 30)
	a.await("SELECT count(*) FROM sendoff.outbox_delivery", "30")
	a.sendFor("b", 1)
	a.await("SELECT count(*) FROM sendoff.outbox_delivery", "31")
	release()

	var tenants []string
	for range 30 {
		tenants = append(tenants, receive(t, handled))
	}
	equal(t, slices.Contains(tenants, "b"), true)
}

func TestGroupLimitHoldsForEachTenant(t *testing.T) {
	a, service := onPgx(t), newTenantService(2)
	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.SubscribeWithoutTx(worker, subscriber(sendoff.Subscriber{}), service.call).GroupBy("tenant").GroupLimit(oneAtOnce)

	a.sendFor("a", 4)
	a.sendFor("b", 4)
	a.start(worker)

	a.settle()
	service.expectPeaks(t, map[string]int{"a": 1, "b": 1})
}

func TestLimitIsRefusedAtTheStartIfNonsensical(t *testing.T) {
	a := onPgx(t)
	limitsByField := map[string]sendoff.Limit{
		"name":    {Running: 1},
		"rate":    {Name: "crm"},
		"running": {Name: "crm", Rate: 1, Running: -1},
		"per_ms":  {Name: "crm", Rate: 1, Per: 10},
	}

	for field, limit := range limitsByField {
		worker := a.worker(sendoff.WorkerConfig{})
		sendoff.ScheduleWithoutTx(worker, sendoff.Subscriber{Name: "report"}, weekdays, ignoreTick).Limit(limit)

		refusal := worker.Start(a.ctx)
		contains(t, refusal, "report")
		contains(t, refusal, field)
	}
}
