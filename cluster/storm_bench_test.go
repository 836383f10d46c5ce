package cluster

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// BenchmarkStorm measures the log and state store cost of a customer with one queued message coming online: a
// login, a claim and the end of the session, with 32 goroutines per CPU. Set the number of customers with
// -benchtime 20000x.
func BenchmarkStorm(b *testing.B) {
	n := openOnDisk(b)
	login := func(i int) mail.Login { return mail.Login(fmt.Sprintf("c%06d", i)) }
	for i := 0; i < b.N; i += 500 {
		var accounts directory.PutAccounts
		for j := i; j < min(b.N, i+500); j++ {
			accounts.Items = append(accounts.Items, directory.PutAccount{Account: directory.Account{Login: login(j)}})
		}
		if _, err := command.Propose(b.Context(), n, accounts); err != nil {
			b.Fatal(err)
		}
	}
	each := func(do func(i int) error) {
		var next atomic.Int64
		order := rand.New(rand.NewPCG(1, 2)).Perm(b.N)
		b.SetParallelism(32)
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				if err := do(order[next.Add(1)-1]); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	if err := n.db.Flush(); err != nil {
		b.Fatal(err)
	}
	ids := make([]mail.ID, b.N)
	body := strings.Repeat("a body\r\n", 512)
	each(func(i int) error {
		got, err := n.Enqueue(b.Context(), spool.Enqueue{Envelope: mail.Envelope{From: "a@example.net"}, Size: int64(len(body)),
			Targets: []spool.Target{{Queue: spool.AccountQueue(login(i)), To: []mail.Recipient{{Address: "info@" + mail.Address(login(i)) + ".example"}}}}}, strings.NewReader(body))
		ids[i] = got.ID
		return err
	})
	if err := n.db.Flush(); err != nil { // as if the customers had been offline for a long time
		b.Fatal(err)
	}
	used := cpuTime()
	b.ResetTimer()
	each(func(i int) error {
		q := spool.AccountQueue(login(i))
		if _, err := n.Login(b.Context(), directory.Event{Kind: directory.EventStart, Login: login(i), NAS: "nas1", Session: "s", Source: "radius"}); err != nil {
			return err
		}
		c, err := n.Claim(b.Context(), spool.Claim{Queue: q, Node: "n1", TTL: time.Minute, Cause: spool.CauseLogin})
		if err != nil || c.Denial != spool.Granted {
			return fmt.Errorf("%v %v", c.Denial, err)
		}
		_, err = n.Finish(b.Context(), spool.Finish{Queue: q, Session: c.Session, Cause: spool.CauseLogin, Sent: 1, LastSeenID: ids[i],
			Results: []spool.Result{{ID: ids[i], To: []spool.RecipientResult{{Address: "info@" + mail.Address(login(i)) + ".example", Status: spool.Sent}}}}})
		return err
	})
	b.ReportMetric(float64((cpuTime()-used).Microseconds())/float64(b.N), "cpu-µs/op")
}
