package machine

import (
	"fmt"
	"time"

	"bsmtpd/account/events"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Accounts have feeds and webhooks.

// hooks are those of an account.
type hooks struct {
	made uint64
	of   map[uint64]*hook
}

type hook struct {
	turn     uint64
	failures int
	stopped  bool
	owed     bool
}

// feed proposes some commands about those of one account.
func (t *town) feed() {
	if !t.upgraded() {
		return
	}
	login := pick(t.rng, logins...)
	for range 1 + t.rng.IntN(6) {
		t.submit(t.accountGen.feeding(login))
	}
}

// feeding is one of them, now and then of a leader who is behind.
func (g *accountGenerator) feeding(login mail.Login) proposal {
	owed := false
	which, turn := events.HookID{Login: login, Number: 1}, uint64(0)
	if his := g.webhooks.hooks[login]; his != nil {
		which.Number = max(1, his.made-pick[uint64](g.rng, 0, 0, 1))
		if h := his.of[which.Number]; h != nil {
			turn, owed = h.turn-pick[uint64](g.rng, 0, 0, 0, 1), h.owed
		}
	}
	secret, call := make([]byte, events.SecretBytes), events.Attempt{At: g.clock, Status: pick(g.rng, 0, 200, 500, 410, 410)}
	body := []byte(fmt.Sprintf("about your webhook %d", g.number))
	letter := spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: spool.MailboxQueue(login), To: []mail.Recipient{{Address: mail.Address(login) + "@provider.example"}}}}}
	report := proposal{fields: events.RecordProgress{Hook: which, Version: turn, Attempts: []events.Attempt{call}}}
	add := proposal{fields: events.AddHook{Login: login, URL: fmt.Sprint("https://hook.example/", g.rng.Uint64()), Secret: secret, By: "op"}}
	ended := proposal{machine.SendWebhookNotice{Mark: events.MarkNotified{Hook: which, Version: turn}, Notice: letter}, body}
	switch {
	case g.webhooks.hooks[login] == nil && g.rng.IntN(2) == 0:
		return add
	case owed && g.rng.IntN(2) == 0:
		return ended
	}
	return pick(g.rng, add, report, report, report, report, ended,
		proposal{fields: events.SetEnabled{Login: pick(g.rng, login, ""), Enabled: g.rng.IntN(3) > 0, By: "op"}},
		proposal{fields: events.Pause{On: g.rng.IntN(5) == 0, By: "op"}},
		proposal{fields: events.RemoveHook{Hook: which, By: "op"}},
		proposal{fields: events.RotateSecret{Hook: which, Secret: secret, By: "op"}},
		proposal{fields: events.ResumeHook{Hook: which, By: "op"}},
		proposal{fields: events.RecordManualAttempt{Hook: which, Attempt: call}},
		proposal{fields: events.Expire{Logins: logins, Retention: 48 * time.Hour, MaxEvents: pick[uint64](g.rng, 3, 100)}})
}

// webhookModel predicts the webhooks of each account.
type webhookModel struct {
	*baseModel
	spool *spoolModel

	hooks map[mail.Login]*hooks
}

func newWebhookModel(base *baseModel, spoolState *spoolModel) *webhookModel {
	return &webhookModel{
		baseModel: base,
		spool:     spoolState,
		hooks:     map[mail.Login]*hooks{},
	}
}

func (m *webhookModel) hook(w events.HookID, err error) *hook {
	if his := m.hooks[w.Login]; his != nil && his.of[w.Number] != nil {
		return his.of[w.Number]
	}
	want(err, true, mail.NotFound)
	return nil
}

func (m *webhookModel) fed(index uint64, p proposal, r machine.Reply) {
	switch c := p.fields.(type) {
	case events.SetEnabled:
		if _, there := m.accounts[c.Login]; c.Login != "" && !there {
			want(r.Err, true, mail.NotFound)
			break
		}
		want(r.Err, !c.Enabled && m.hooks[c.Login] != nil && len(m.hooks[c.Login].of) > 0, mail.Conflict)
	case events.AddHook:
		m.addHook(c, r)
	case events.RemoveHook:
		if m.hook(c.Hook, r.Err) != nil {
			delete(m.hooks[c.Hook.Login].of, c.Hook.Number)
		}
	case events.RotateSecret:
		m.hook(c.Hook, r.Err)
	case events.RecordManualAttempt:
		m.hook(c.Hook, r.Err)
	case events.ResumeHook:
		if h := m.hook(c.Hook, r.Err); h != nil {
			*h = hook{turn: h.turn + 1}
		}
	case events.RecordProgress:
		if h := m.hook(c.Hook, r.Err); h != nil {
			h.report(c, r.Err)
		}
	case events.Expire, events.Pause:
		answer[events.Result](r)
	case machine.SendWebhookNotice:
		h := m.hook(c.Mark.Hook, r.Err)
		if h == nil || !h.owed || h.turn != c.Mark.Version {
			want(r.Err, true, mail.NotFound)
			break
		}
		h.owed, m.spool.anyway = false, true
		m.spool.arrive(index, spool.EnqueueFiltered{Enqueue: c.Notice}, p.beside, r)
		m.spool.anyway = false
	}
}

func (m *webhookModel) addHook(c events.AddHook, r machine.Reply) {
	if _, there := m.accounts[c.Login]; !there {
		want(r.Err, true, mail.NotFound)
		return
	}
	if m.hooks[c.Login] == nil {
		m.hooks[c.Login] = &hooks{of: map[uint64]*hook{}}
	}
	his := m.hooks[c.Login]
	if mail.KindOf(r.Err) == mail.Exists { // the command was repeated
		return
	}
	if want(r.Err, len(his.of) == events.MaxHooks, mail.Conflict); r.Err == nil {
		his.made = answer[events.Result](r).Hook
		his.of[his.made] = &hook{turn: uint64(m.now)}
	}
}

func (h *hook) report(c events.RecordProgress, err error) {
	if want(err, c.Version != h.turn || h.stopped, mail.Conflict); err != nil {
		return
	}
	if h.turn, h.failures = h.turn+1, h.failures+1; c.Attempts[0].Succeeded() {
		h.failures = 0
	}
	h.stopped = h.failures == 8 || c.Attempts[0].Status == 410
	h.owed = h.stopped
}

// checkFeeds: each feed can be read to its end without a hole, and has the webhooks of the model.
func (m *webhookModel) checkFeeds(node *replica) {
	rows := events.Reader{R: node.store}
	for _, login := range logins {
		if _, there := m.accounts[login]; !there {
			continue
		}
		f, err := rows.Feed(login)
		if err != nil {
			fail(0, "the feed of %s: %v", login, err)
		}
		p, err := rows.Read(f, f.Dropped, nil, events.MaxPageEvents)
		must(err)
		if len(p.Events) != int(min(f.Len(), events.MaxPageEvents)) {
			fail(0, "the feed of %s keeps %d events, and %d are read", login, f.Len(), len(p.Events))
		}
		all, err := rows.Hooks(f)
		must(err)
		for _, h := range all {
			if got, want := (hook{h.Version, h.Failures, h.StopReason != "", h.NoticePending}), m.hook(h.ID(), nil); got != *want {
				fail(0, "webhook %d of %s is %+v, and in the model %+v", h.Number, login, got, *want)
			}
		}
	}
}
