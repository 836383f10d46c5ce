package monitor

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestCustomerIsNotifiedOnceOfListing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, err := kv.Open("rows", kv.Options{FS: vfs.NewMem()})
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		now := func() mail.Time { return mail.At(time.Now()) }
		apply := func(f func(tx kv.Tx) error) error {
			b := db.Begin()
			if err := f(b); err != nil {
				b.Discard()
				return err
			}
			return b.Commit()
		}
		for _, name := range []string{"198.51.100.1", "198.51.100.2", "office"} {
			if err := apply(func(tx kv.Tx) error {
				_, _, err := relay.PutServer{Login: "jansen", Name: name, MaxServers: 5}.Apply(tx, now())
				return err
			}); err != nil {
				t.Fatal(err)
			}
		}
		var mu sync.Mutex // guards lists
		lists := map[string][]string{"198.51.100.2": {"zen.example"}}
		setListings := func(name ...string) {
			mu.Lock()
			defer mu.Unlock()
			lists["198.51.100.2"] = name
		}
		var evidence, notified []string
		c := &CustomerMonitor{IsLeader: func() bool { return true }, Relay: relay.Reader{R: db}, Now: now, Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
			Blocklists: func(_ context.Context, a netip.Addr) ([]string, bool) {
				mu.Lock()
				defer mu.Unlock()
				return lists[a.String()], true
			},
			RecordAbuse: func(e relay.Evidence) { evidence = append(evidence, fmt.Sprint(e.Client, " ", e.Kind, " ", e.Detail)) },
			RecordListings: func(_ context.Context, client relay.Client, lists []string) error {
				return apply(func(tx kv.Tx) error {
					notify, err := relay.RecordListings{Login: client.Login, Name: client.Server, Lists: lists}.Apply(tx, now())
					if notify && err == nil {
						notified = append(notified, client.String())
					}
					return err
				})
			}}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { c.Run(ctx); close(done) }()
		expect := func(scans int, want ...string) {
			t.Helper()
			time.Sleep(time.Duration(scans) * (customerScanInterval + time.Minute))
			synctest.Wait()
			if !slices.Equal(notified, want) {
				t.Errorf("notified %v, want %v", notified, want)
			}
		}
		expect(3, "jansen/198.51.100.2")
		if len(evidence) != 4 || evidence[0] != "jansen/198.51.100.2 its address is in a block list 198.51.100.2 is listed on zen.example" {
			t.Errorf("seen %d times: %.200q", len(evidence), evidence)
		}
		setListings()
		expect(1, "jansen/198.51.100.2")
		setListings("zen.example")
		expect(1, "jansen/198.51.100.2") // no new notice, because it was delisted for only a few hours
		setListings()
		expect(40, "jansen/198.51.100.2")
		setListings("zen.example")
		expect(1, "jansen/198.51.100.2", "jansen/198.51.100.2")
		cancel()
		<-done
	})
}
