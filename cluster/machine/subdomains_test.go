package machine

import (
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestSubdomainsShareTheQueueLifetime(t *testing.T) {
	f := newLifetimeFixture(t)
	put := directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: "example.com", Login: "anna", Subdomains: true}, IfVersion: directory.AnyVersion}}}
	f.do(put)
	enqueue := cmd(spool.Enqueue{Size: 1, Targets: []spool.Target{{Queue: f.item.Queue, To: []mail.Recipient{{Address: "info@shop.example.com"}}}}})
	enqueue.data = []byte("x")
	f.item.ID = f.run(enqueue).(spool.EnqueueResult).ID
	f.wantBounceAfterOneDay()
}
