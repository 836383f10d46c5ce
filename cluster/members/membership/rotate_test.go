package membership

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	"bsmtpd/cluster/members/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func TestRotateCA(t *testing.T) {
	f := newFixture(t)
	other, err := pki.NewAuthority(f.random, "c1", f.now.Std())
	if err != nil {
		t.Fatal(err)
	}
	pem, err := other.MarshalPEM()
	if err != nil {
		t.Fatal(err)
	}
	rotate := func(r RotateCA) (res RotateResult, err error) {
		err = f.do(func(tx kv.Tx) (err error) { res, err = r.Apply(tx); return })
		return res, err
	}
	if _, err := rotate(RotateCA{Cluster: "c1", Authority: pem}); mail.KindOf(err) != mail.Conflict {
		t.Error("a node without a cluster got an authority:", err)
	}
	if err := f.initCluster("n1"); err != nil {
		t.Fatal(err)
	}
	tok := f.newToken(1, time.Hour)
	if _, err := rotate(RotateCA{Cluster: "c2", Authority: pem}); mail.KindOf(err) != mail.Conflict {
		t.Error("the authority of another cluster was taken:", err)
	}
	res, err := rotate(RotateCA{Cluster: "c1", Authority: pem})
	if err != nil || !slices.Equal(res.Tokens, []string{tok.ID}) {
		t.Error(res, err)
	}
	now, _, aerr := f.reader().Authority()
	members, merr := f.reader().Members()
	if !bytes.Equal(now, pem) || len(members) != 1 || errors.Join(aerr, merr) != nil {
		t.Errorf("%d members, %v, %v", len(members), aerr, merr)
	}
}
