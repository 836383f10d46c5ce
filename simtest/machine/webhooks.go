package machine

import (
	"fmt"
	"time"

	"bsmtpd/account/events"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file generates and models the accounts' event feeds and webhooks.

// accountHooks holds the webhooks of one account.
type accountHooks struct {
	lastNumber uint64
	byNumber   map[uint64]*hook
}

// hook is the model of one webhook.
type hook struct {
	version       uint64
	failures      int
	stopped       bool
	noticePending bool
}

// stepWebhooks submits several webhook commands for one account.
func (sim *simulation) stepWebhooks() {
	if !sim.isUpgraded() {
		return
	}
	login := pick(sim.rng, logins...)
	for range 1 + sim.rng.IntN(6) {
		sim.submit(sim.accountGen.webhookCommand(login))
	}
}

// webhookCommand generates a webhook or feed command, sometimes as from a leader with stale state.
func (g *accountGenerator) webhookCommand(login mail.Login) proposal {
	noticePending := false
	id, version := events.HookID{Login: login, Number: 1}, uint64(0)
	if account := g.webhooks.hooks[login]; account != nil {
		id.Number = max(1, account.lastNumber-pick[uint64](g.rng, 0, 0, 1))
		if h := account.byNumber[id.Number]; h != nil {
			version, noticePending = h.version-pick[uint64](g.rng, 0, 0, 0, 1), h.noticePending
		}
	}
	secret, attempt := make([]byte, events.SecretBytes), events.Attempt{At: g.clock, Status: pick(g.rng, 0, 200, 500, 410, 410)}
	body := []byte(fmt.Sprintf("about your webhook %d", g.seq))
	notice := spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: spool.MailboxQueue(login), To: []mail.Recipient{{Address: mail.Address(login) + "@provider.example"}}}}}
	report := proposal{payload: events.RecordProgress{Hook: id, Version: version, Attempts: []events.Attempt{attempt}}}
	add := proposal{payload: events.AddHook{Login: login, URL: fmt.Sprint("https://hook.example/", g.rng.Uint64()), Secret: secret, By: "op"}}
	sendNotice := proposal{machine.SendWebhookNotice{Mark: events.MarkNotified{Hook: id, Version: version}, Notice: notice}, body}
	switch {
	case g.webhooks.hooks[login] == nil && g.rng.IntN(2) == 0:
		return add
	case noticePending && g.rng.IntN(2) == 0:
		return sendNotice
	}
	return pick(g.rng, add, report, report, report, report, sendNotice,
		proposal{payload: events.SetEnabled{Login: pick(g.rng, login, ""), Enabled: g.rng.IntN(3) > 0, By: "op"}},
		proposal{payload: events.Pause{On: g.rng.IntN(5) == 0, By: "op"}},
		proposal{payload: events.RemoveHook{Hook: id, By: "op"}},
		proposal{payload: events.RotateSecret{Hook: id, Secret: secret, By: "op"}},
		proposal{payload: events.ResumeHook{Hook: id, By: "op"}},
		proposal{payload: events.RecordManualAttempt{Hook: id, Attempt: attempt}},
		proposal{payload: events.Expire{Logins: logins, Retention: 48 * time.Hour, MaxEvents: pick[uint64](g.rng, 3, 100)}})
}

// webhookModel predicts the webhooks of each account.
type webhookModel struct {
	*baseModel
	spool *spoolModel

	hooks map[mail.Login]*accountHooks
}

func newWebhookModel(base *baseModel, spoolState *spoolModel) *webhookModel {
	return &webhookModel{
		baseModel: base,
		spool:     spoolState,
		hooks:     map[mail.Login]*accountHooks{},
	}
}

func (m *webhookModel) findHook(id events.HookID, err error) *hook {
	if account := m.hooks[id.Login]; account != nil && account.byNumber[id.Number] != nil {
		return account.byNumber[id.Number]
	}
	expectErr(err, true, mail.NotFound)
	return nil
}

func (m *webhookModel) apply(index uint64, p proposal, r machine.Reply) {
	switch c := p.payload.(type) {
	case events.SetEnabled:
		if _, exists := m.accounts[c.Login]; c.Login != "" && !exists {
			expectErr(r.Err, true, mail.NotFound)
			break
		}
		expectErr(r.Err, !c.Enabled && m.hooks[c.Login] != nil && len(m.hooks[c.Login].byNumber) > 0, mail.Conflict)
	case events.AddHook:
		m.addHook(c, r)
	case events.RemoveHook:
		if m.findHook(c.Hook, r.Err) != nil {
			delete(m.hooks[c.Hook.Login].byNumber, c.Hook.Number)
		}
	case events.RotateSecret:
		m.findHook(c.Hook, r.Err)
	case events.RecordManualAttempt:
		m.findHook(c.Hook, r.Err)
	case events.ResumeHook:
		if h := m.findHook(c.Hook, r.Err); h != nil {
			*h = hook{version: h.version + 1}
		}
	case events.RecordProgress:
		if h := m.findHook(c.Hook, r.Err); h != nil {
			h.recordProgress(c, r.Err)
		}
	case events.Expire, events.Pause:
		mustResult[events.Result](r)
	case machine.SendWebhookNotice:
		h := m.findHook(c.Mark.Hook, r.Err)
		if h == nil || !h.noticePending || h.version != c.Mark.Version {
			expectErr(r.Err, true, mail.NotFound)
			break
		}
		h.noticePending, m.spool.ignoreQuota = false, true
		m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, p.body, r)
		m.spool.ignoreQuota = false
	}
}

func (m *webhookModel) addHook(c events.AddHook, r machine.Reply) {
	if _, exists := m.accounts[c.Login]; !exists {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	if m.hooks[c.Login] == nil {
		m.hooks[c.Login] = &accountHooks{byNumber: map[uint64]*hook{}}
	}
	account := m.hooks[c.Login]
	if mail.KindOf(r.Err) == mail.Exists { // the command was repeated
		return
	}
	if expectErr(r.Err, len(account.byNumber) == events.MaxHooks, mail.Conflict); r.Err == nil {
		account.lastNumber = mustResult[events.Result](r).Hook
		account.byNumber[account.lastNumber] = &hook{version: uint64(m.now)}
	}
}

func (h *hook) recordProgress(c events.RecordProgress, err error) {
	if expectErr(err, c.Version != h.version || h.stopped, mail.Conflict); err != nil {
		return
	}
	if h.version, h.failures = h.version+1, h.failures+1; c.Attempts[0].Succeeded() {
		h.failures = 0
	}
	h.stopped = h.failures == 8 || c.Attempts[0].Status == 410
	h.noticePending = h.stopped
}

// checkFeeds checks that each feed can be read without gaps, and that its webhooks match the model.
func (m *webhookModel) checkFeeds(node *replica) {
	reader := events.Reader{R: node.store}
	for _, login := range logins {
		if _, exists := m.accounts[login]; !exists {
			continue
		}
		f, err := reader.Feed(login)
		if err != nil {
			fail(0, "the feed of %s: %v", login, err)
		}
		p, err := reader.Read(f, f.Dropped, nil, events.MaxPageEvents)
		must(err)
		if len(p.Events) != int(min(f.Len(), events.MaxPageEvents)) {
			fail(0, "the feed of %s keeps %d events, and %d are read", login, f.Len(), len(p.Events))
		}
		all, err := reader.Hooks(f)
		must(err)
		for _, h := range all {
			if got, want := (hook{h.Version, h.Failures, h.StopReason != "", h.NoticePending}), m.findHook(h.ID(), nil); got != *want {
				fail(0, "webhook %d of %s is %+v, and in the model %+v", h.Number, login, got, *want)
			}
		}
	}
}
