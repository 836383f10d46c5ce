package api

import (
	"errors"
	"strings"
	"testing"
)

func TestSyncWithoutDifferencesProposesNothing(t *testing.T) {
	const file = "login,name,addresses,route,route_password,spam,relay,suspended,domains,quota\n" +
		"a,Café,192.0.2.1,me@192.0.2.1,secret,reject,yes,yes,a.example=mx.a.example fax@a.example=192.0.2.9 box.example(mailbox),1GiB\n" +
		"anna@box.example,,,,,,,,,\n" +
		"b,,,,,,no,no,,\n"
	fx := newFixture(t)
	fx.must(fx.admin.SyncAccounts(fx.ctx(), strings.NewReader(file+"gone,,192.0.2.2,,,,,,,\n"), "csv", "f", false, 1, nil))
	fx.must(fx.admin.SyncAccounts(fx.ctx(), strings.NewReader(file), "csv", "f", false, 1, nil))
	fx.commandErr = errors.New("a command was proposed")
	p, err := fx.admin.SyncAccounts(fx.ctx(), strings.NewReader(file), "csv", "f", false, 0, nil)
	if err != nil || p.Unchanged != 3 || p.Failed != 0 {
		t.Errorf("%+v, %v", p, err)
	}
}
