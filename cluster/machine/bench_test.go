package machine

import (
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// BenchmarkApply measures the work that every node does for each message in the cluster. It applies 4 KiB messages
// for one account, 20 per entry.
func BenchmarkApply(b *testing.B) {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), Logger: quietLogger{}})
	if err != nil {
		b.Fatal(err)
	}
	defer db.Close()
	m, err := Load(db)
	if err != nil {
		b.Fatal(err)
	}
	m.BodiesInLog = true
	index := uint64(0)
	apply := func(entry []byte) {
		index++
		tx := db.BeginSized(len(entry))
		if _, err := m.Apply(tx, Position{index, 1}, entry); err != nil {
			b.Fatal(err)
		}
		if err := tx.Commit(); err != nil {
			b.Fatal(err)
		}
	}
	entry := func(payload any, body []byte, times int) []byte {
		out := Header{At: 1}.AppendTo(nil)
		for range times {
			c, err := NewCommand(payload, body)
			if err != nil {
				b.Fatal(err)
			}
			out = c.appendTo(out)
		}
		return out
	}
	apply(entry(directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen", Quota: 1 << 50}}, {Account: directory.Account{Login: "bakker"}}}}, nil, 1))
	const batchSize = 20
	msg := spool.Enqueue{Envelope: mail.Envelope{From: "a@example.net"}, Size: 4096,
		Targets: []spool.Target{{Queue: "account/jansen", To: []mail.Recipient{{Address: "info@jansen.example"}}}}}
	withHistory := intake.Message{Mail: spool.EnqueueFiltered{Enqueue: msg}, History: history.Arrival{Client: netip.MustParseAddr("192.0.2.7"), Helo: "mail.example.net",
		Headers: history.Headers{MessageID: "<20261218120000.4711@mail.example.net>"}}}
	withHistory.Mail.Received = spool.Received{Header: "Received: " + strings.Repeat("a", 140) + "\r\n", IDOffset: 70}
	filtered := withHistory
	filtered.Mail.Copies = []spool.Copy{{PrependHeaders: "X-Summary: " + strings.Repeat("a", 400) + "\r\n"}}
	filtered.History.Decisions = []history.Decision{{Score: 120}}
	for _, c := range []struct {
		name    string
		payload any
		setup   any
	}{{"without history", noticeMessage(msg), Compare{}}, {"with history", withHistory, Compare{}}, {"filtered", filtered, Compare{}},
		{"with history and another's feed", withHistory, events.SetEnabled{Login: "bakker", Enabled: true}}, {"with history and a feed", withHistory, events.SetEnabled{Login: "jansen", Enabled: true}}} {
		apply(entry(c.setup, nil, 1))
		batch := entry(c.payload, make([]byte, 4096), batchSize)
		b.Run(c.name, func(b *testing.B) {
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				if i%batchSize == 0 {
					apply(batch)
				}
			}
		})
	}
}
