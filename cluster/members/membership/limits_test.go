package membership

import (
	"fmt"
	"testing"
	"time"

	"bsmtpd/cluster/members/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

func TestTokensAreBounded(t *testing.T) {
	f := newClusterFixture(t)
	for range MaxTokens - 1 {
		f.newToken(1, time.Hour)
	}
	last := f.newToken(1, 2*time.Hour)
	_, more, _ := pki.NewToken(f.random, "c1", pki.Fingerprint{}, 1, f.now.Add(5*time.Hour).Std())
	put := func(r pki.TokenRecord) error {
		return f.do(func(tx kv.Tx) error { return PutToken{Token: r}.Apply(tx, f.now) })
	}
	f.wantError(put(more), mail.Limit, "100 active tokens")
	if err := put(last); err != nil { // a retry after a lost reply
		t.Error(err)
	}
	changed := last
	changed.Hash = key("another")
	f.wantError(put(changed), mail.Exists, last.ID)
	drop := func(id string) error { return f.do(func(tx kv.Tx) error { return RevokeToken{ID: id}.Apply(tx) }) }
	if err := drop(last.ID); err != nil {
		t.Error(err)
	}
	f.wantError(drop(last.ID), mail.NotFound, last.ID)
	_, err := f.admit(f.admitCmd("a", "a", last))
	f.wantError(err, mail.Denied, "was revoked")
	f.now = f.now.Add(time.Hour)
	if err := put(more); err != nil {
		t.Error(err)
	}
	if all, _ := f.reader().Tokens(); len(all) != 1 {
		t.Errorf("%d tokens are left after expiry, want 1", len(all))
	}
	f.now = f.now.Add(4 * time.Hour)
	_, err = f.admit(f.admitCmd("a", "a", more))
	f.wantError(err, mail.Denied, "expired")
	f.wantError(put(more), mail.Invalid, "is not after the cluster time")
}

func TestMemberLimit(t *testing.T) {
	f := newClusterFixture(t)
	for i := range MaxMembers - 1 {
		f.join(fmt.Sprintf("m%d", i))
	}
	_, err := f.admit(f.admitCmd("x", "x", f.newToken(1, time.Hour)))
	f.wantError(err, mail.Limit, "64 members")
}

// Repeated joins and removals fill the revocation list. Joins then fail, but removals never do.
func TestRevocationsAreBounded(t *testing.T) {
	tier.NoRace(t)
	f := newClusterFixture(t)
	err := f.do(func(tx kv.Tx) error {
		for i := range MaxRevoked - 4*(MaxPreviousCerts+1) { // simulate many earlier removals
			v := revocation{Node: fmt.Sprintf("x%d", i), Until: f.now.Add(pki.NodeCertLifetime)}
			if err := tx.Set(revokedKey("x"+f.nextSerial()), kv.Encode(v)); err != nil {
				return err
			}
		}
		return nil
	})
	for i := 0; err == nil; i++ {
		name := fmt.Sprintf("m%d", i)
		if _, err = f.admit(f.admitCmd(name, name, f.newToken(1, time.Hour))); err == nil {
			if _, err := f.remove(name); err != nil {
				t.Fatal(err)
			}
		}
	}
	f.wantError(err, mail.Limit, "wait until some expire")
	_, serials, rerr := f.reader().Revoked()
	if rerr != nil || len(serials) > MaxRevoked || len(serials) < MaxRevoked/2 {
		t.Errorf("%d are revoked (%v)", len(serials), rerr)
	}
	f.now = f.now.Add(pki.NodeCertLifetime + 2*pki.Backdate)
	f.join("late")
}
