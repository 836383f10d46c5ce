package api

import (
	"fmt"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// BenchmarkSummary measures "queue summary" for 10,000 accounts with 10 messages each.
func BenchmarkSummary(b *testing.B) {
	fx := newFixture(b)
	const accounts, each = 10_000, 10
	for i := range accounts {
		login := mail.Login(fmt.Sprintf("a%06d", i))
		if err := fx.apply(func(txn *spool.Txn) error {
			if _, err := (directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: login}}}}).Apply(txn.Tx, txn.Now); err != nil {
				return err
			}
			for j := range each {
				txn.Now = mail.At(time.Now().Add(-time.Duration(j) * time.Hour))
				if _, err := txn.Enqueue(spool.Enqueue{Envelope: mail.Envelope{From: "sender@shop.example"}, Size: 4, Targets: []spool.Target{
					{Queue: spool.AccountQueue(login), To: []mail.Recipient{{Address: mail.Address("x@" + login + ".example")}}}}}, []byte("a\r\n\n")); err != nil {
					return err
				}
			}
			return nil
		}); err != nil {
			b.Fatal(err)
		}
	}
	if err := fx.store.Flush(); err != nil {
		b.Fatal(err)
	}
	for _, ages := range []bool{true, false} {
		b.Run(fmt.Sprintf("ages=%v", ages), func(b *testing.B) {
			for b.Loop() {
				n := 0
				for _, err := range fx.admin.Queues(fx.ctx(), ages, false, client.Page{}) {
					if err != nil {
						b.Fatal(err)
					}
					n++
				}
				if n != accounts {
					b.Fatal(n)
				}
			}
		})
	}
	b.Run("search", func(b *testing.B) {
		for b.Loop() {
			if code, text := serveRequest(fx.server.admin, "GET", "/api/v1/messages?sender=nobody@x.example", ""); code != 200 || text != "" {
				b.Fatal(code, text)
			}
		}
	})
}

// BenchmarkOverview measures the operator dashboard's requests for 100,000 accounts with 10 messages each.
func BenchmarkOverview(b *testing.B) {
	fx := newFixture(b)
	const accounts, each, batch = 100_000, 10, 500
	for from := 0; from < accounts; from += batch {
		if err := fx.apply(func(txn *spool.Txn) error {
			for i := from; i < from+batch; i++ {
				login := mail.Login(fmt.Sprintf("a%06d", i))
				if _, err := (directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: login}}}}).Apply(txn.Tx, txn.Now); err != nil {
					return err
				}
				for j := range each {
					txn.Now = mail.At(time.Now().Add(-time.Duration(j) * time.Hour))
					if _, err := txn.Enqueue(spool.Enqueue{Envelope: mail.Envelope{From: mail.Address(fmt.Sprintf("sender@shop%d.example", i%5000))}, Size: 4, Targets: []spool.Target{
						{Queue: spool.AccountQueue(login), To: []mail.Recipient{{Address: mail.Address("x@" + login + ".example")}}}}}, []byte("a\r\n\n")); err != nil {
						return err
					}
				}
			}
			return nil
		}); err != nil {
			b.Fatal(err)
		}
	}
	if err := fx.store.Flush(); err != nil {
		b.Fatal(err)
	}
	b.Run("count", func(b *testing.B) {
		for b.Loop() {
			if got, err := fx.server.resources.overview.CountQueues(nil); err != nil || got.Total.Messages != accounts*each {
				b.Fatal(got, err)
			}
		}
	})
	b.Run("senders", func(b *testing.B) {
		for b.Loop() {
			if got, err := fx.server.resources.overview.CountSenders(nil); err != nil || got.Total.Messages != accounts*each {
				b.Fatal(got, err)
			}
		}
	})
	for _, path := range []string{"/overview", "/waiting", "/waiting?sort=oldest&why=turn&name=99", "/waiting?by=sender"} {
		b.Run(path, func(b *testing.B) {
			for b.Loop() {
				if code, text := serveRequest(fx.server.admin, "GET", "/api/v1"+path, ""); code != 200 {
					b.Fatal(code, text)
				}
			}
		})
	}
}
