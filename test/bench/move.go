package main

import (
	"context"
	"errors"
	"fmt"
	"net/smtp"
	"net/textproto"
	"path/filepath"
	"sync"
	"time"

	"bsmtpd/host"
)

const (
	movedMessages = 1000
	moveFlowEvery = 50 * time.Millisecond
)

// moveAccount moves an account between two clusters while mail arrives for it. Half of its mail is queued, and half
// is in the mailbox.
func moveAccount(ctx context.Context, b *bench) error {
	source, destination := newLocalCluster(b), newLocalCluster(b)
	defer source.stop()
	defer destination.stop()
	settings := map[string]any{"node.provider_domains": []string{providerDomain}}
	if err := source.start(ctx, serverConfig{settings: settings}); err != nil {
		return err
	}
	apiAddr, err := freeAddr()
	if err != nil {
		return err
	}
	destination.procs = newProcessGroup("destination")
	for i := range destination.initialNodes { // without the default customer
		cfg := serverConfig{settings: settings}
		if i == 1 { // a follower, which adds a round trip to each command
			cfg.settings = map[string]any{"node.provider_domains": []string{providerDomain}, "api.address": apiAddr}
		}
		if err := destination.addNode(ctx, cfg); err != nil {
			return err
		}
	}
	from, mix := source.nodes[0], newMailMix()
	fill := &bulkSender{addrs: []string{from.smtp}, connections: mixConnections, compose: func(number int) (testMessage, string) {
		return mix.message(number), []string{recipient, customer + "@" + providerDomain}[number%2]
	}}
	if err := fill.send(ctx, 0, movedMessages, nil); err != nil {
		return err
	}

	stopFlow := sendDuringMove(ctx, from.smtp, mix)
	start := time.Now()
	_, err = runCommand(ctx, b.binary, "account", "move", customer, "--data", from.dataDir(), "--to", "http://"+apiAddr,
		"--to-token-file", filepath.Join(destination.nodes[1].dataDir(), "api-token"))
	elapsed := time.Since(start)
	accepted, flowErr := stopFlow()
	if err := errors.Join(err, flowErr); err != nil {
		return err
	}
	moved, err := from.api.Move(ctx, customer)
	if err != nil {
		return err
	}
	err = waitUntil(ctx, 20*time.Millisecond, "the destination has all queued mail", func() (bool, error) {
		q, err := destination.nodes[0].queue(ctx)
		return q.Messages == movedMessages/2+accepted, err
	})
	clusterReport{b}.add("account closed", "ms", float64(moved.ClosedMillis), target{AtMost: 2000},
		fmt.Sprintf("the whole move took %s s; %d messages arrived meanwhile", formatNumber(elapsed.Seconds()), accepted))
	return err
}

// sendDuringMove sends mail for the default customer until stop is called. Deferrals are expected, and other failures
// are returned by stop.
func sendDuringMove(ctx context.Context, addr string, mix mailMix) (stop func() (accepted int64, err error)) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var accepted int64
	var failure error
	wg.Go(func() {
		for number := movedMessages; failure == nil && host.Sleep(ctx, moveFlowEvery) == nil; number++ {
			m := mix.message(number)
			var reply *textproto.Error
			if err := smtp.SendMail(addr, nil, m.from, []string{recipient}, []byte(m.data)); err == nil {
				accepted++
			} else if !errors.As(err, &reply) || reply.Code != 451 {
				failure = err
			}
		}
	})
	return func() (int64, error) {
		cancel()
		wg.Wait()
		return accepted, failure
	}
}
