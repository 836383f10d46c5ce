package main

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	modelScanners    = 10     // concurrent scans of a model server
	usualMessageSize = 13_400 // median, in bytes
)

func backlogLength(b *bench) int { return fullOrQuick(b, 120, 12) }

// waitScanner measures the wait on a fast link to a server with a slow content filter.
func waitScanner(ctx context.Context, b *bench) error {
	return modelScenario{
		shape:    backlogShape{messages: backlogLength(b), medianSize: usualMessageSize},
		link:     link{rate: 100e6 / 8, delay: 5 * time.Millisecond},
		scanTime: fullOrQuick(b, 500*time.Millisecond, 50*time.Millisecond),
		first:    relativeWaitTargets(1.25, 1.25),
		second:   relativeWaitTargets(1, 1),
	}.run(ctx, b)
}

// waitADSL measures the wait when a large message is first in the queue.
func waitADSL(ctx context.Context, b *bench) error {
	targets := relativeWaitTargets(0.75, 1)
	return modelScenario{
		shape:    backlogShape{messages: backlogLength(b), medianSize: usualMessageSize, largeSize: fullOrQuick(b, 6_000_000, 100_000)},
		link:     link{rate: 2e6 / 8, delay: 30 * time.Millisecond},
		scanTime: 50 * time.Millisecond,
		first:    targets,
		second:   targets,
	}.run(ctx, b)
}

// waitISDN measures the wait on a link that one connection fills.
func waitISDN(ctx context.Context, b *bench) error {
	targets := relativeWaitTargets(1, 1)
	targets.connections = target{AtMost: 2}
	return modelScenario{
		shape:  backlogShape{messages: backlogLength(b), medianSize: fullOrQuick[float64](b, 1800, 500)},
		link:   link{rate: 128e3 / 8, delay: 50 * time.Millisecond},
		first:  targets,
		second: targets,
	}.run(ctx, b)
}

// modelScenario describes a waitScenario in which the customer's server is simulated.
type modelScenario struct {
	shape         backlogShape
	link          link
	scanTime      time.Duration // per message
	first, second waitTargets   // by drain
}

func (m modelScenario) run(ctx context.Context, b *bench) error {
	mail, err := newBacklog(m.shape, composeRandom)
	if err != nil {
		return err
	}
	bySize := slices.SortedFunc(slices.Values(mail), func(a, b backlogMessage) int { return len(a.data) - len(b.data) })
	limits := []waitLimit{
		{"limit", mail.idealWaits(m.link, m.scanTime, modelScanners)},
		{"if sorted by size", backlog(bySize).idealWaits(m.link, m.scanTime, modelScanners)},
	}
	return waitScenario{
		mail:    mail,
		link:    m.link,
		site:    &modelSite{scanTime: m.scanTime},
		limits:  limits,
		targets: [...]waitTargets{m.first, m.second},
	}.run(ctx, b)
}

// modelSite is a customerSite that offers PIPELINING and CHUNKING, and takes a fixed time to scan each message.
type modelSite struct {
	scanTime time.Duration
	servers  *customerServers

	mu       sync.Mutex // guards receipts while the server runs
	receipts []receipt
}

func (s *modelSite) open() (addr string, err error) {
	s.receipts = nil
	// The kernel chooses the port, because freeAddr could return that of the disconnected link.
	if s.servers, err = startCustomerServers([]string{"127.0.0.1:0"}, s.record, "PIPELINING", "CHUNKING"); err != nil {
		return "", err
	}
	s.servers.keepData.Store(true)
	s.servers.scanner.Store(newContentScanner(s.scanTime, modelScanners))
	return s.servers.listeners[0].Addr().String(), nil
}

func (s *modelSite) record(a arrival) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.receipts = append(s.receipts, newReceipt(a.data, a.doneAt))
}

func (s *modelSite) close() ([]receipt, int, error) {
	s.servers.stop()
	return s.receipts, s.servers.peakConnections(), nil
}
