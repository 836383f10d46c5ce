package smtpd

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// BenchmarkSessions measures concurrent sessions with a queue that discards messages.
func BenchmarkSessions(b *testing.B) {
	const n = 64
	b.Run("4KiB", func(b *testing.B) { sendAll(b, benchServer(b), n, bodyOfAbout(4096)) })
	b.Run("1MiB", func(b *testing.B) { sendAll(b, benchServer(b), 4, bodyOfAbout(1<<20)) })
}

type nullQueue struct{ n atomic.Uint64 }

func (q *nullQueue) StoreMessage(_ context.Context, msg intake.Message, r io.Reader) (spool.EnqueueResult, error) {
	m := msg.Mail
	if n, err := io.Copy(io.Discard, r); n != m.Enqueue.Size || err != nil {
		return spool.EnqueueResult{}, fmt.Errorf("read %d of %d: %w", n, m.Enqueue.Size, err)
	}
	return spool.EnqueueResult{ID: mail.NewID(q.n.Add(1), 0), Targets: make([]spool.TargetResult, 1)}, nil
}

func (*nullQueue) Customer(login mail.Login) (mail.Login, error) { return login, nil }

func (q *nullQueue) Lookup(mail.Address) (directory.Destination, error) {
	return directory.Destination{Kind: directory.Customer, Account: &directory.Account{Login: "jansen"}}, nil
}

func benchServer(b *testing.B) string {
	q := &nullQueue{}
	cfg := defaultConfig(b)
	log := slog.New(slog.NewTextHandler(io.Discard, nil))
	s, err := New(cfg, Deps{Host: host.System(), TempDir: b.TempDir(), Queue: q, Directory: q, Quota: fakeQuota{},
		DirectoryVersion: func() uint64 { return 1 },
		Limits:           func() directory.Limits { return directory.Limits{Quota: 1 << 40} }, Admit: func() error { return nil },
		Log: log, MailLog: metric.NewMailLog(log), Metrics: metric.New()})
	check(b, err)
	check(b, s.Listen())
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.Run(ctx)
	}()
	b.Cleanup(func() {
		cancel()
		<-done
	})
	return s.Addrs()[0].String()
}

func sendAll(b *testing.B, addr string, sessions int, body string) {
	var remaining atomic.Int64
	remaining.Store(int64(b.N))
	b.SetBytes(int64(len(body)))
	b.ResetTimer()
	var wg sync.WaitGroup
	for range sessions {
		wg.Go(func() {
			c, err := net.Dial("tcp", addr)
			if err != nil {
				b.Error(err)
				return
			}
			defer c.Close()
			r := bufio.NewReader(c)
			cmd := func(s string) {
				if s != "" {
					io.WriteString(c, s)
				}
				for {
					line, err := r.ReadSlice('\n')
					if err != nil || line[0] > '3' {
						b.Errorf("received %q: %v", line, err)
						return
					}
					if line[3] == ' ' {
						return
					}
				}
			}
			cmd("")
			cmd("EHLO client.example\r\n")
			data := body + ".\r\n"
			for remaining.Add(-1) >= 0 && !b.Failed() {
				cmd("MAIL FROM:<sender@world.example>\r\n")
				cmd("RCPT TO:<a@customer.example>\r\n")
				cmd("DATA\r\n")
				cmd(data)
			}
			cmd("QUIT\r\n")
		})
	}
	wg.Wait()
}
