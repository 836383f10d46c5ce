package directory

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/kv"
)

// appendAndCopyAudit appends an audit record as the state machine does at protocol version 15.
func (fx *fixture) appendAndCopyAudit(limit uint64, rec AuditRecord) {
	fx.t.Helper()
	fx.now = fx.now.Add(time.Second)
	err := fx.update(func(tx kv.Tx) error {
		overlay := kv.NewOverlay(tx)
		if err := rec.Apply(overlay, fx.now); err != nil {
			return err
		}
		if err := copyAudit(overlay, limit); err != nil {
			return err
		}
		return overlay.Apply()
	})
	if err != nil {
		fx.t.Fatal(err)
	}
}

// auditReasons pages through an account's audit log and returns the non-empty reasons, newest first.
func (fx *fixture) auditReasons(login string, pageSize int) string {
	var all []string
	for before := uint64(0); ; {
		page := fx.auditPage(login, before, pageSize)
		for _, r := range page.Records {
			if r.Reason != "" {
				all = append(all, r.Reason)
			}
		}
		if before = page.Next; before == 0 {
			return strings.Join(all, " ")
		}
	}
}

func TestDomainRecordsStayWithTheOwnerOfThatTime(t *testing.T) {
	for _, copies := range []bool{false, true} {
		fx := newFixture(t)
		fx.mustPutAccount("jansen")
		fx.mustPutAccount("zebra")
		for i := range maxPrefilterNames {
			fx.mustPutDomain(fmt.Sprintf("d%d.example", i), "jansen")
		}
		for i, owner := range []string{"jansen", "zebra", "jansen", "zebra"} {
			fx.now = fx.now.Add(time.Second)
			fx.mustPutDomain("shop.example", owner)
			for _, rec := range []AuditRecord{
				{Action: "filter set", Object: "domain/shop.example", Reason: fmt.Sprint("filter", i)},
				{Action: "lists change", Object: "list/1 entries", After: "block add a@else.example for domain shop.example", Reason: fmt.Sprint("list", i)},
			} {
				if copies {
					fx.appendAndCopyAudit(MaxAccountAudit, rec)
				} else {
					fx.appendAudit(rec)
				}
			}
		}
		for login, want := range map[string]string{"jansen": "list2 filter2 list0 filter0", "zebra": "list3 filter3 list1 filter1"} {
			for _, pageSize := range []int{1, 3, 100} {
				if got := fx.auditReasons(login, pageSize); got != want {
					t.Errorf("copies %v, pages of %d: %s has %q, want %q", copies, pageSize, login, got, want)
				}
			}
		}
	}
}

func TestOnlyAnAccountsOwnRecordsDisplaceItsAuditLog(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("jansen")
	fx.mustPutAccount("zebra")
	fx.appendAndCopyAudit(3, AuditRecord{Action: "queue hold", Object: "2 messages", After: "account/jansen 1\nmailbox/zebra 1"})
	fx.appendAndCopyAudit(3, AuditRecord{Action: "account view", Object: "account/jansen", Reason: "kept"})
	for i := range 5 {
		fx.appendAndCopyAudit(3, AuditRecord{Action: "account view", Object: "account/zebra", Reason: fmt.Sprint(i)})
	}
	if err := fx.update(func(tx kv.Tx) error { // the provider's log keeps only its newest record
		last, err := lastAuditSeq(tx)
		for seq := uint64(1); seq < last && err == nil; seq++ {
			err = tx.Delete(auditKey(seq))
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if got, want := formatAuditPage(fx.auditPage("jansen", 0, 100)), "account view account/jansen [] [] kept\nqueue hold account/jansen 1 [] [] \n"; got != want {
		t.Errorf("jansen has\n%swant\n%s", got, want)
	}
	if got := fx.auditReasons("zebra", 2); got != "4 3 2" {
		t.Errorf("zebra has %q", got)
	}
}
