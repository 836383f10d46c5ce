package machine

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

func domainOfKind(name mail.Domain, kind directory.DomainKind, addresses ...string) directory.PutDomains {
	return directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: name, Login: "anna", Kind: kind, Addresses: addresses}}}}
}

func TestOnlyDomainsThatAreNotPushedWaitForOlderBuilds(t *testing.T) {
	pushed, mailbox := domainOfKind("a.example", directory.KindPush), domainOfKind("a.example", directory.KindMailbox)
	if err := CheckProposal(pushed, 1, "old"); err != nil || payloadVersion(KindOf(pushed), pushed) != 1 {
		t.Errorf("a pushed domain is not what it was: %v", err)
	}
	if CheckProposal(mailbox, 10, "old") == nil || CheckProposal(mailbox, 11, "new") != nil || payloadVersion(KindOf(mailbox), mailbox) != 2 {
		t.Error("a mailbox domain must require protocol version 11 and payload version 2")
	}
}

func TestDowngradeConvertsMailboxDomainsAndAuditsThem(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	hasNewer := func() bool {
		tx := r.db.Begin()
		defer tx.Discard()
		needed, err := r.m.NeedsDowngrade(tx)
		if err != nil {
			t.Fatal(err)
		}
		return needed
	}
	r.apply(1, entryOf(1000, accountCmd("anna", 10_000), cmd(domainOfKind("a.example", directory.KindCatchAll)),
		cmd(domainOfKind("b.example", directory.KindPush)), cmd(domainOfKind("c.example", directory.KindMailbox, "info"))))
	if !hasNewer() {
		t.Fatal("an older build could open state that contains a mailbox domain")
	}
	for c, n := (Downgrade{Limit: 1}), uint64(2); ; n++ {
		replies, _ := r.apply(n, entryOf(2000, cmd(c)))
		if replies[0][0].Err != nil || n > 50 {
			t.Fatal(n, replies[0][0].Err)
		}
		res := replies[0][0].Value.(DowngradeResult)
		if !res.More {
			break
		}
		c.AfterLogin, c.AfterMessage = res.LastLogin, res.LastMessage
	}
	dir := directory.Reader{R: r.db}
	if d, err := dir.Domain("c.example"); err != nil || !d.IsPushed() || d.Addresses != nil || hasNewer() {
		t.Errorf("%+v, %v", d, err)
	}
	var err error
	for rec := range dir.AuditNewest(0, &err) {
		if !strings.Contains(rec.Before, `"kind":"box","addresses":["info"]`) {
			t.Errorf("%+v", rec)
		}
		break
	}
}
