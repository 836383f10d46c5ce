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
	pushed, box := domainOfKind("a.example", directory.KindPush), domainOfKind("a.example", directory.KindMailbox)
	if err := MayPropose(pushed, 1, "old"); err != nil || versionOf(KindOf(pushed), pushed) != 1 {
		t.Errorf("a pushed domain is not what it was: %v", err)
	}
	if MayPropose(box, 10, "old") == nil || MayPropose(box, 11, "new") != nil || versionOf(KindOf(box), box) != 2 {
		t.Error("an older build would not stop at a box")
	}
}

func TestAStepBackMakesPushedDomainsOfBoxesAndTheAuditKeepsThem(t *testing.T) {
	r := newReplica(t, vfs.NewMem())
	defer r.close()
	newer := func() bool {
		tx := r.db.Begin()
		defer tx.Discard()
		is, err := r.m.HasNewer(tx)
		if err != nil {
			t.Fatal(err)
		}
		return is
	}
	r.apply(1, entryOf(1000, accountCmd("anna", 10_000), cmd(domainOfKind("a.example", directory.KindCatchAll)),
		cmd(domainOfKind("b.example", directory.KindPush)), cmd(domainOfKind("c.example", directory.KindMailbox, "info"))))
	if !newer() {
		t.Fatal("the older build would be let in to a box")
	}
	for c, n := (StepBack{Most: 1}), uint64(2); ; n++ {
		replies, _ := r.apply(n, entryOf(2000, cmd(c)))
		if replies[0][0].Err != nil || n > 50 {
			t.Fatal(n, replies[0][0].Err)
		}
		did := replies[0][0].Value.(SteppedBack)
		if !did.More {
			break
		}
		c.After, c.Copies = did.Last, did.Copies
	}
	dir := directory.Reader{R: r.db}
	if d, err := dir.Domain("c.example"); err != nil || !d.IsPushed() || d.Addresses != nil || newer() {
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
