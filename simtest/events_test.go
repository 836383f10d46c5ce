package simtest

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/test/tier"
)

// startWebhookEndpoint starts a customer's slow HTTPS server at hook.example, and restarts all nodes so that they
// trust its certificate.
func (w *World) startWebhookEndpoint(onEvent func(wire.Event)) io.Closer {
	cert := selfSigned("hook.example")
	w.Config.Events.CAFile = "/hook.pem"
	for _, n := range w.cluster.nodes {
		if err := host.WriteFile(n.proc.disk, w.Config.Events.CAFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})); err != nil {
			w.Fatalf("%v", err)
		}
		n.Stop()
		n.Start()
	}
	addr := netip.MustParseAddr("198.51.100.80")
	w.DNS.SetAddrs("hook.example", addr)
	l, err := w.Net.AddMachine(addr).Listen("tcp", addr.String()+":443")
	if err != nil {
		w.Fatalf("%v", err)
	}
	server := &http.Server{ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var e wire.Event
		if json.NewDecoder(r.Body).Decode(&e) == nil && host.Sleep(r.Context(), 300*time.Millisecond) == nil {
			onEvent(e)
		}
	})}
	go server.Serve(tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{cert}}))
	return server
}

// The leader crashes during a webhook delivery. The webhook still receives every event. A client that reads each
// page of the event feed from a different node gets every event once, in the same order.
func TestEventsOutliveTheLeader(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, nil, func(w *World) {
		var mu sync.Mutex
		var webhookIDs, feedIDs []string
		defer w.startWebhookEndpoint(func(e wire.Event) {
			mu.Lock()
			defer mu.Unlock()
			if !slices.Contains(webhookIDs, e.ID) {
				webhookIDs = append(webhookIDs, e.ID)
			}
		}).Close()
		w.AddAccount("jansen")
		w.mustCallAPI("webhook add", func(ctx context.Context, a *client.Client) error {
			_, err := a.AddWebhook(ctx, "jansen", wire.AddWebhook{URL: "https://hook.example/in"})
			return err
		})
		cursor, kinds := "", map[string]int{}
		readAt := func(n *Node) {
			if err := n.callAPI(func(ctx context.Context, a *client.Client) error {
				page, err := a.Events(ctx, "jansen", client.EventQuery{After: cursor, Limit: 9, Wait: time.Second})
				for _, e := range page.Events {
					feedIDs, kinds[e.Type] = append(feedIDs, e.ID), kinds[e.Type]+1
				}
				cursor = page.Next
				return err
			}); err != nil {
				t.Fatal(err)
			}
		}
		messages, first := w.SendMail(10), w.cluster.leader()
		readAt(first)
		w.Sleep(time.Second)
		first.Crash()
		for w.cluster.leader() == nil { // an election may take several rounds
			w.Sleep(time.Second)
		}
		w.Sleep(5 * time.Second)
		messages = append(messages, w.SendMail(5)...)
		first.Start()
		w.Sleep(30 * time.Minute)
		w.WantDelivered("jansen", messages...)
		for _, n := range slices.Concat(w.cluster.nodes, w.cluster.nodes) {
			readAt(n)
		}
		mu.Lock()
		defer mu.Unlock()
		if kinds["accepted"] != 15 || kinds["delivered"] != 15 || kinds["gap"] != 0 || !slices.Equal(webhookIDs, feedIDs) {
			t.Errorf("the feed has %v:\n%v\nand the webhook got\n%v", kinds, feedIDs, webhookIDs)
		}
	})
}
