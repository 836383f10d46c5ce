package directory

import (
	"fmt"
	"iter"
	"slices"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// scanCounter counts the records that scans return.
type scanCounter struct {
	kv.Reader
	records int
}

func (c *scanCounter) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		for k, v := range c.Reader.Scan(lower, upper, err) {
			if c.records++; !yield(k, v) {
				return
			}
		}
	}
}

func TestPlansOfReadsOnlyTheAccountsRecordsIfTheyAreComplete(t *testing.T) {
	for _, name := range []string{"complete", "truncated", "not copied", "reused login"} {
		t.Run(name, func(t *testing.T) {
			fx := newFixture(t)
			apply := func(change func(kv.Tx) error) {
				if err := fx.update(change); err != nil {
					t.Fatal(err)
				}
			}
			limit := uint64(MaxAccountAudit)
			put := func(login mail.Login, plan Plan) {
				apply(func(tx kv.Tx) error {
					if _, err := (PutAccounts{Items: []PutAccount{{Account: Account{Login: login, Plan: plan}, IfVersion: AnyVersion}}}).Apply(tx, fx.now); err != nil {
						return err
					}
					return copyAudit(tx.(*kv.Overlay), limit)
				})
			}
			put("jansen", PlanPaid)
			paidUntil := fx.now + 1
			switch name {
			case "truncated":
				limit = 1
			case "not copied":
				fx.mustPutAccount("jansen")
			case "reused login":
				fx.appendAndCopyAudit(limit, AuditRecord{Action: "account remove", Object: "account/jansen", Before: `{"plan":"paid"}`})
				apply(func(tx kv.Tx) error { return tx.Delete(accountKey("jansen")) })
				apply(func(tx kv.Tx) error { return DeleteAccountAudit(tx, "jansen") })
				apply(func(tx kv.Tx) error { return RetireLogin(tx, "jansen") })
			}
			put("jansen", PlanFree)
			put("jansen", PlanPaid)
			for i := range 20 {
				put(mail.Login(fmt.Sprint("other", i)), PlanFree)
			}
			a, _ := fx.reader().Account("jansen")
			counter := &scanCounter{Reader: fx.store}
			plans, err := Reader{R: counter}.PlansOf("jansen", 0)
			if got := plans.PlanDuring(0, paidUntil, "jansen", a); err != nil || got != PlanPaid {
				t.Errorf("the first plan is %q, %v", got, err)
			}
			if name == "complete" && counter.records != 3 {
				t.Errorf("read %d records, want 3", counter.records)
			}
		})
	}
}

func TestAuditSearchCrossesWindows(t *testing.T) {
	fx := newFixture(t)
	var got, want []uint64
	for seq := uint64(1); seq <= 70; seq++ {
		rec := AuditRecord{By: "person/bert", Reason: "for anna"}
		if seq < 15 || seq > 60 {
			field := []*string{&rec.By, &rec.Action, &rec.Object}[seq%3]
			*field, want = "person/Anna", slices.Insert(want, 0, seq)
		}
		fx.appendAndCopyAudit(1, rec)
	}
	var err error
	for rec := range fx.reader().AuditMentioning("aNNa", nil, 0, &err) {
		got = append(got, rec.Seq)
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}
