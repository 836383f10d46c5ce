package api

import (
	"encoding/json"
	"testing"

	"bsmtpd/api/wire"
)

// The portal offers its controls by this list.
func TestMeListsTheOperationsOfTheRoleTable(t *testing.T) {
	fx, jansen, _ := newTwoAccountFixture(t)
	table := readRoleTable(t)
	for _, r := range roles {
		if r.principal == "" {
			continue
		}
		code, text := fx.requestAs(r, operation{method: "GET", path: wire.Prefix + "/me"}, "", jansen)
		if code != 200 {
			t.Fatalf("%s: %s", r.name, text)
		}
		var me wire.Me
		noError(t, json.Unmarshal([]byte(text), &me))
		for _, op := range fx.operations() {
			if op.concernsOnlyCaller() {
				continue
			}
			got := refused
			if me.Can(op.ID) {
				got = allowed
			} else if me.Can(op.ID + ":part") {
				got = partlyAllowed
			}
			if want := table[op.ID][r.column]; got != want {
				t.Errorf("%s, %s: got %s, want %s", r.name, op.ID, got, want)
			}
		}
	}
}
