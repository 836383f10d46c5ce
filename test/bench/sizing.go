package main

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"errors"
	"fmt"
	"time"
)

// memoryTarget returns the limit on the total RSS of the nodes, in MiB, that doc/howto/sizing.md states for a number of
// customers.
func memoryTarget(customers, nodes int) target {
	switch {
	case customers <= 1000:
		return target{AtMost: float64(nodes) * 512}
	case customers <= 100_000:
		return target{AtMost: float64(nodes) * 768}
	}
	return target{}
}

// stateSize is the size of a node's keys and values without message data, before compression.
type stateSize struct{ total, history int64 }

// measureSizing measures how much an account and a message add to the state, which every node stores in full.
func measureSizing(ctx context.Context, b *bench) error {
	accounts, messages := fullOrQuick(b, 10_000, 200), fullOrQuick(b, 30_000, 600)
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return err
	}
	varied, err := variedMessages(key, fullOrQuick(b, 3000, 100), 4096)
	if err != nil {
		return err
	}
	o := objectOptions{nodes: 1, moveAfter: time.Second, settings: map[string]any{"node.provider_domains": []string{providerDomain}}}
	return b.withObjectCluster(ctx, o, func(c *objectCluster) error {
		node := &populatedServer{c.nodes[0], accounts}
		send := func(n int, to func(int) string) func() error {
			return func() error {
				s := bulkSender{addrs: c.addrs(), connections: 64, messages: varied, to: func(i int) string { return to(i % accounts) }}
				return errors.Join(s.send(ctx, 0, n, nil), node.waitAllFailing(ctx))
			}
		}
		var previous stateSize
		for _, step := range []struct {
			name  string // empty for a step that is not reported
			count int
			run   func() error
		}{
			{"", 1, func() error { return nil }},
			{"an account with one domain", accounts, func() error { return node.importAccounts(ctx, func(int) string { return "127.0.0.1:1" }) }},
			{"an account's first queued message", accounts, send(accounts, accountAddress)},
			{"a further queued message", messages, send(messages, accountAddress)},
			{"", 1, send(accounts, mailboxAddress)},
			{"a mailbox message", messages, send(messages, mailboxAddress)},
			{"moving a body to the object store", 2 * (accounts + messages), func() error {
				if err := c.enable(ctx); err != nil {
					return err
				}
				return waitUntil(ctx, time.Second, "the mail is in the store", func() (bool, error) {
					s, err := node.api.Objects(ctx)
					return s.RemoteChunks >= int64(2*(accounts+messages)), err
				})
			}},
		} {
			if err := step.run(); err != nil {
				return err
			}
			size, err := measureState(ctx, node.bsmtpd)
			if err != nil {
				return err
			}
			if history := float64(size.history-previous.history) / float64(step.count); step.name != "" {
				clusterReport{b}.add("state for "+step.name, "bytes", float64(size.total-previous.total)/float64(step.count)-history, target{},
					fmt.Sprintf("and %s bytes of history", formatNumber(history)))
			}
			previous = size
		}
		return nil
	})
}

func mailboxAddress(i int) string { return accountLogin(i) + "@" + providerDomain }

// measureState stops a node, measures its state and starts it again.
func measureState(ctx context.Context, node *bsmtpd) (size stateSize, err error) {
	node.stop()
	if size.total, err = stateBytes(node.dataDir()); err != nil {
		return size, err
	}
	if size.history, err = recordBytes(node.dataDir(), [2]string{"H", "I"}); err != nil {
		return size, err
	}
	if err := node.launch(ctx); err != nil {
		return size, err
	}
	return size, waitUntil(ctx, 20*time.Millisecond, "the node is ready", func() (bool, error) { return node.isReady(ctx), nil })
}
