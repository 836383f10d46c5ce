package records

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"bsmtpd/cluster/schema"
	"bsmtpd/internal/record"
)

// releasedKinds is the table of the released protocol versions: each pattern with 0 for NUL, the length of its names
// if that is fixed, and ! if the records stay. Add the kinds of a new release at the end, and change nothing else.
const releasedKinds = `
	A/* d/*/ Ao/* zm/*0:8 za/*0:8 zc/*! Dr/*0! mirm/*0! dns/*0 Ps/*0 Pt/*0 Pf/ Pk/ Px/! Pb/*
	f/* f/*/ fl/* fl/*/ F/*0 L/*0 rule/r:8 ldap/c/*0 ldap/d/*0 ldap/m/*0
	accD/* accN/*0:8 accT/*0 accB/* accC/* evtH/*0:8 evtC/*0:16 evtF/* evtE/*0:8
	Rs/*0 Rq/* Rf/*0 Rk/*0 Rlb/*0 Rlc/*0 Rld/*0 Rlf/*0 Rlh/*0 Rlk/*0 Rln/*0 Rlr/*0 Rls/*0 Rlw/*0 Rp/*0 Rr/*0 Ru/*0
	q/account/* qt/account/* qd/account/* qa/account/*0 ag/account/*0 x/account/* m/account/*0:8 tq/account/*0:8
	q/mailbox/* qt/mailbox/* qd/mailbox/* qa/mailbox/*0 ag/mailbox/*0 x/mailbox/* m/mailbox/*0:8 tq/mailbox/*0:8
	q/quarantine/* qt/quarantine/* qd/quarantine/* qa/quarantine/*0 ag/quarantine/*0 x/quarantine/*
	m/quarantine/*0:8 tq/quarantine/*0:8 tq/deleted/*0:8 uw/*
	Cb/*0 Cf/*0:4 Ce/*0:8 Cp/*0:9 Cs/*0 Cm/*0 Cr/*0:4 Ci/*0:36 Cl/*0! H/*0 Hd/:4`

func describeAll(table []kind) (all []string) {
	for _, k := range table {
		s := strings.ReplaceAll(k.pattern, "\x00", "0")
		if k.nameBytes > 0 {
			s += fmt.Sprint(":", k.nameBytes)
		}
		if k.stays {
			s += "!"
		}
		all = append(all, s)
	}
	return all
}

func TestReleasedKindsKeepTheirPatternsAndPositions(t *testing.T) {
	got, want := describeAll(kinds()), strings.Fields(releasedKinds)
	if !slices.Equal(got[:min(len(got), len(want))], want) {
		t.Errorf("the table is\n%s\nand must start with\n%s", got, want)
	}
}

func TestNewKindsMoveAfterTheOlderOnes(t *testing.T) {
	declare := func(prefix, layout string) *record.Kind {
		return record.OfAccount(prefix, layout, "notes", 1000, record.Deleted, record.Copied, record.NotRestored, record.Reported)
	}
	all := slices.Concat(record.Kinds{declare("N/", "<login>\x00<id:8>"), declare("Nq/", "<queue>")}, schema.Kinds)
	want := append(describeAll(kinds()), "N/*0:8", "Nq/account/*", "Nq/mailbox/*", "Nq/quarantine/*")
	if got := describeAll(newTable(all)); !slices.Equal(got, want) {
		t.Errorf("the table is\n%s\nwant\n%s", got, want)
	}
}

func TestEveryDeclaredMoveCanBeCarriedOut(t *testing.T) {
	for _, k := range kinds() {
		field, _ := k.declared.OwnerField()
		if field != record.Login && field != record.Queue && (k.list == nil || k.drop == nil || k.put == nil && !k.stays) {
			t.Errorf("the keys under %q do not start with a login or queue, so hooks must list, put and drop them", k.declared.Prefix)
		}
		for _, d := range schema.Kinds {
			if d.Prefix == k.declared.Prefix && len(d.Infix()) > 1 && d.Move != k.declared.Move {
				t.Errorf("kind %q moves as part of %q, but declares another decision", d.Prefix+d.Layout, k.pattern)
			}
		}
	}
}
