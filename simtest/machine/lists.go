package machine

import (
	"maps"
	"time"

	"bsmtpd/filter/lists"
	"bsmtpd/mail"
)

// This file generates and models blocklist and allowlist entries.

// listCommand generates a command that adds, removes or expires entries, for accounts that may not exist.
func (g *filterGenerator) listCommand() proposal {
	if g.rng.IntN(5) == 0 {
		return proposal{payload: lists.Expire{Limit: lists.MaxBatch}}
	}
	c := lists.Put{By: "op"}
	for range 1 + g.rng.IntN(3) {
		it := lists.Item{Remove: g.rng.IntN(4) == 0}
		e := &it.Entry
		e.Account, e.Pattern, e.Allow = pick(g.rng, "", "", logins[0], logins[1], logins[3]), pick[lists.Pattern](g.rng, "a@x.example", "x.example", "192.0.2.0/24"), g.rng.IntN(2) == 0
		if e.Account != "" && g.rng.IntN(2) == 0 {
			e.Domain = mail.Domain(e.Account) + ".example"
		}
		if g.rng.IntN(2) == 0 {
			e.Until = g.clock.Add(time.Duration(g.rng.Int64N(int64(40 * time.Hour))))
		}
		c.Items = append(c.Items, it)
	}
	return proposal{payload: c}
}

// listModel predicts the blocklists and allowlists.
type listModel struct {
	*baseModel

	entries map[lists.Key]lists.Entry
}

func newListModel(base *baseModel) *listModel {
	return &listModel{
		baseModel: base,
		entries:   map[lists.Key]lists.Entry{},
	}
}

func (m *listModel) putLists(c lists.Put, results []lists.PutResult) {
	for i, it := range c.Items {
		e := it.Entry
		old, exists := m.entries[e.Key()]
		_, known := m.accounts[e.Account]
		var errKind mail.Kind
		switch {
		case it.Remove && !exists:
			errKind = mail.NotFound
		case it.Remove:
		case !e.IsActive(m.now):
			errKind = mail.Invalid
		case e.Account != "" && !known, e.Domain != "" && m.domains[e.Domain] != e.Account:
			errKind = mail.NotFound
		}
		expectErr(results[i].Err(), errKind != mail.Other, errKind)
		switch {
		case errKind != mail.Other:
		case it.Remove:
			delete(m.entries, e.Key())
		case exists && old.Allow == e.Allow && old.Until == e.Until: // an unchanged entry is not rewritten
		default:
			e.By, e.At = c.By, m.now
			m.entries[e.Key()] = e
		}
	}
}

func (m *listModel) expireLists(out lists.ExpireResult) {
	n := len(m.entries)
	maps.DeleteFunc(m.entries, func(_ lists.Key, e lists.Entry) bool { return !e.IsActive(m.now) })
	if out != (lists.ExpireResult{Entries: n - len(m.entries)}) {
		fail(0, "an expiry of lists said %+v, and %d entries had ended", out, n-len(m.entries))
	}
}

// checkLists compares the stored entries with the model, in which a removed account has none.
func (m *listModel) checkLists(node *replica) {
	var err error
	n := 0
	for e := range (lists.Reader{R: node.store}).All(lists.Key{}, &err) {
		n++
		if want := m.entries[e.Key()]; e != want {
			fail(0, "the entry about %s is %+v, and must be %+v", e.Key(), e, want)
		}
	}
	must(err)
	if n != len(m.entries) {
		fail(0, "there are %d entries about senders and clients, and must be %d", n, len(m.entries))
	}
}
