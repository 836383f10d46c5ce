package cluster

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// openOnDisk starts a standalone node on a real disk for the duration of the benchmark.
func openOnDisk(b *testing.B) *Node {
	b.Helper()
	n, err := Open(host.System(), Options{Dir: filepath.Join(b.TempDir(), "data"), Node: "n1",
		Settings: machine.DefaultSettings(), Registry: metric.New(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { n.Close() })
	if err := n.WaitReady(b.Context()); err != nil {
		b.Fatal(err)
	}
	return n
}

// BenchmarkEnqueue stores messages for one account on a real disk, with 32 goroutines per CPU. The result is an
// upper bound for SMTP throughput.
func BenchmarkEnqueue(b *testing.B) {
	for _, size := range []int{4 << 10, 64 << 10, 1 << 20} {
		b.Run(fmt.Sprint(mail.Size(size)), func(b *testing.B) {
			n := openOnDisk(b)
			_, err := command.Propose(b.Context(), n, directory.PutAccounts{Items: []directory.PutAccount{
				{Account: directory.Account{Login: "jansen", Quota: 1 << 50}}}})
			if err != nil {
				b.Fatal(err)
			}
			raw := make([]byte, size)
			rand.Read(raw)
			body := base64.StdEncoding.EncodeToString(raw)[:size] // like an attachment, it compresses poorly
			b.SetBytes(int64(size))
			b.SetParallelism(32)
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					m := spool.Enqueue{Envelope: mail.Envelope{From: "a@example.net"}, Size: int64(size),
						Targets: []spool.Target{{Queue: "account/jansen", To: []mail.Recipient{{Address: "info@jansen.example"}}}}}
					if got, err := n.Enqueue(b.Context(), m, strings.NewReader(body)); err != nil || got.ID == 0 {
						b.Error(err)
						return
					}
				}
			})
		})
	}
}

// BenchmarkEnqueueOfThree is like BenchmarkEnqueue, with 4 KiB messages spread evenly over three in-process nodes.
// It also reports the CPU time.
func BenchmarkEnqueueOfThree(b *testing.B) {
	tc := newEmptyCluster(b, host.System().Net, b.TempDir())
	tc.tweak = func(o *Options) {
		o.ElectionTimeout, o.Log = 0, slog.New(slog.DiscardHandler)
	}
	tc.startNodes(3)
	if _, err := command.Propose(b.Context(), tc.leader(), directory.PutAccounts{Items: []directory.PutAccount{
		{Account: directory.Account{Login: "jansen", Quota: 1 << 50}}}}); err != nil {
		b.Fatal(err)
	}
	body := strings.Repeat("a line of a letter\r\n", 205)
	var nodes []*testNode
	for _, o := range tc.nodes {
		nodes = append(nodes, o)
	}
	var next atomic.Uint64
	b.SetParallelism(32)
	before := cpuTime()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		node := nodes[next.Add(1)%3]
		for pb.Next() {
			m := spool.Enqueue{Envelope: mail.Envelope{From: "a@example.net"}, Size: int64(len(body)),
				Targets: []spool.Target{{Queue: "account/jansen", To: []mail.Recipient{{Address: "info@jansen.example"}}}}}
			if got, err := node.Enqueue(b.Context(), m, strings.NewReader(body)); err != nil || got.ID == 0 {
				b.Error(err)
				return
			}
		}
	})
	b.ReportMetric((cpuTime()-before).Seconds()*1e6/float64(b.N), "cpu-µs/op")
}

// cpuTime returns the CPU time that this process has used. On a shared machine it is more reliable than elapsed
// time.
func cpuTime() time.Duration {
	var u syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkBackup backs up and restores 20,000 messages of 4 KiB on a real disk. Apart from the network, this is
// also the cost of a snapshot transfer to a follower.
func BenchmarkBackup(b *testing.B) {
	dir := b.TempDir()
	n, err := Open(host.System(), Options{Dir: filepath.Join(dir, "data"), Node: "n1",
		Settings: machine.DefaultSettings(), Registry: metric.New(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		b.Fatal(err)
	}
	defer n.Close()
	if err := n.WaitReady(b.Context()); err != nil {
		b.Fatal(err)
	}
	if _, err := command.Propose(b.Context(), n, directory.PutAccounts{Items: []directory.PutAccount{
		{Account: directory.Account{Login: "jansen", Quota: 1 << 50}}}}); err != nil {
		b.Fatal(err)
	}
	body := strings.Repeat("a line of a letter\r\n", 205)
	var senders sync.WaitGroup
	for range 64 {
		senders.Go(func() {
			for range 20_000 / 64 {
				m := spool.Enqueue{Envelope: mail.Envelope{From: "a@example.net"}, Size: int64(len(body)),
					Targets: []spool.Target{{Queue: "account/jansen", To: []mail.Recipient{{Address: "info@jansen.example"}}}}}
				if got, err := n.Enqueue(b.Context(), m, strings.NewReader(body)); err != nil || got.ID == 0 {
					b.Error(got, err)
				}
			}
		})
	}
	senders.Wait()
	var copied bytes.Buffer
	b.Run("copy", func(b *testing.B) {
		for b.Loop() {
			copied.Reset()
			if _, err := n.Backup(b.Context(), &copied); err != nil {
				b.Fatal(err)
			}
			b.SetBytes(int64(copied.Len()))
		}
	})
	b.Run("restore", func(b *testing.B) {
		i := 0
		for b.Loop() {
			i++
			o := datadir.RestoreOptions{Dir: filepath.Join(dir, fmt.Sprint("restored", i)), Node: "n1", Now: n.Now()}
			if _, err := datadir.Restore(host.System(), o, bytes.NewReader(copied.Bytes())); err != nil {
				b.Fatal(err)
			}
			b.SetBytes(int64(copied.Len()))
		}
	})
}
