package quickstart

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"bsmtpd/api/client"
)

func TestWaitForLeader(t *testing.T) {
	m := newMachine(t)
	listener, err := net.Listen("unix", m.path("admin.sock"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	var requests atomic.Int32
	server := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		switch requests.Add(1) {
		case 3: // the only request that finds a leader
			w.WriteHeader(http.StatusNotFound)
			return
		case 5:
			giveUp()
		}
		http.Error(w, "use --stale", http.StatusServiceUnavailable)
	})}
	go server.Serve(listener)
	defer server.Close()
	cl := client.Socket(m, m.path("admin.sock"))
	defer cl.Close()
	var r run
	r.dataDir = m.dir

	if err := r.waitForLeader(ctx, cl); err != nil || requests.Load() != 3 {
		t.Errorf("during an election: %v after %d requests", err, requests.Load())
	}
	if err := r.waitForLeader(ctx, cl); err == nil || !strings.Contains(err.Error(), "bsmtpd cluster status --data "+m.dir) || strings.Contains(err.Error(), "--stale") {
		t.Errorf("without a quorum: %v", err)
	}
}
