package machine

import (
	"fmt"
	"maps"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// broken is a promise that does not hold: which of doc/reference/guarantees.md, or 0 for an
// answer or a row that is not what the model says.
type broken struct {
	promise int
	what    string
}

func (b broken) Error() string { return fmt.Sprintf("promise %d: %s", b.promise, b.what) }

// fail ends a run.
func fail(promise int, format string, args ...any) {
	panic(broken{promise, fmt.Sprintf(format, args...)})
}

// baseModel is the state that the feature models share: the time, the settings, the accounts and the domains.
type baseModel struct {
	now      mail.Time
	set      machine.Settings
	accounts map[mail.Login]int64 // quota as set
	domains  map[mail.Domain]mail.Login
	made     map[mail.Login]mail.Time // when accounts were
}

// model is what must be so, in maps. It is told each command with its reply, in the
// order of the log, and fails the run where the reply is not what it expects.
//
// Each feature has its own model, which may use those listed before it. This type dispatches commands to them
// and handles the commands that affect many features.
type model struct {
	*baseModel

	club          *club
	book          *book
	folders       *folderModel
	spool         *spoolModel
	mailbox       *mailboxModel
	history       *historyModel
	notices       *noticeModel
	announcements *announcementModel
	blocks        *blocks
	keys          *dkimModel
	watches       *watches
	webhooks      *webhookModel
	filter        *recollection
	lists         *listModel
	wishes        *wishes
	forwards      *forwards
	clients       *relayClientModel
	visitors      *visitors
	limits        *limits
	pickup        *pickupModel
	mirrors       *reflections
	ownership     *ownershipModel
	screening     *screeningModel
}

func newModel() *model {
	base := &baseModel{
		set:      machine.DefaultSettings(),
		accounts: map[mail.Login]int64{},
		domains:  map[mail.Domain]mail.Login{},
		made:     map[mail.Login]mail.Time{},
	}
	m := &model{baseModel: base}
	m.club = newClub()
	m.book = newBook(base, m.club)
	m.folders = newFolderModel(base)
	m.spool = newSpoolModel(base, m.book, m.folders)
	m.mailbox = &mailboxModel{baseModel: base, folders: m.folders, spool: m.spool}
	m.history = newHistoryModel(base, m.spool)
	m.notices = newNoticeModel(base, m.spool)
	m.announcements = &announcementModel{baseModel: base, spool: m.spool}
	m.blocks = newBlocks(base, m.spool)
	m.keys = newDKIMModel(base)
	m.watches = newWatches(base, m.spool)
	m.webhooks = newWebhookModel(base, m.spool)
	m.filter = newRecollection(base)
	m.lists = newListModel(base)
	m.wishes = newWishes(base)
	m.forwards = newForwards(base)
	m.clients = newRelayClientModel(base, m.spool)
	m.visitors = newVisitors(base, m.spool)
	m.limits = newLimits(base, m.spool, m.history)
	m.pickup = newPickupModel(m.limits)
	m.mirrors = newReflections(base, m.spool, m.history, m.limits)
	m.ownership = newOwnershipModel(base, m.book, m.spool, m.history, m.keys, m.filter, m.wishes, m.forwards,
		m.mirrors)
	m.screening = &screeningModel{baseModel: base, book: m.book, spool: m.spool, mailbox: m.mailbox,
		history: m.history, limits: m.limits, mirrors: m.mirrors}
	return m
}

func (m *model) putAccounts(c directory.PutAccounts, puts []directory.PutResult) {
	for i, it := range c.Items {
		_, there := m.accounts[it.Account.Login]
		want(puts[i].Err(), it.IfVersion == 0 && there, mail.Exists)
		if puts[i].Err() == nil {
			m.accounts[it.Account.Login] = it.Account.Quota
			if !there {
				m.limits.forget(it.Account.Login)
				m.made[it.Account.Login] = m.now
			}
		}
	}
}

func (m *model) putDomains(c directory.PutDomains, puts []directory.PutResult) {
	for i, it := range c.Items {
		_, there := m.accounts[it.Domain.Login]
		want(puts[i].Err(), !there, mail.NotFound)
		if there {
			if m.domains[it.Domain.Name] != it.Domain.Login {
				m.leaveDomain(it.Domain.Name)
			}
			m.domains[it.Domain.Name] = it.Domain.Login
			m.ownership.restore(it.Domain.Name)
		}
	}
}

// leaveDomain: a domain is its account's no more.
func (m *model) leaveDomain(name mail.Domain) {
	m.ownership.retain(name)
	m.filter.leave(name, m.now)
	m.wishes.leave(func(w policy.Scope) bool { return w.Domain == name })
	m.forwards.leave(name)
	m.mirrors.leave(name)
	if m.club.oldest() >= 12 { // else an older member would not
		m.watches.leave(m.domains[name], name)
	}
	maps.DeleteFunc(m.keys.signing, func(s signer, _ []signingKey) bool { return s.domain == name && s.login != "" })
	maps.DeleteFunc(m.watches.wrong, func(s signer, _ listing) bool { return s.domain == name })
}

func (m *model) removeAccount(c directory.RemoveAccount, err error) {
	_, there := m.accounts[c.Login]
	_, messages := m.spool.usage(c.Login)
	owns := slices.Contains(slices.Collect(maps.Values(m.domains)), c.Login)
	switch {
	case messages > 0 || m.spool.waiting(spool.QuarantineQueue(c.Login)) > 0 || there && owns:
		want(err, true, mail.Conflict)
	default:
		want(err, !there, mail.NotFound)
	}
	if err != nil {
		return
	}
	delete(m.accounts, c.Login)
	m.ownership.purgeRetained(func(d directory.AccountDomain) bool { return d.Login == c.Login })
	m.clients.servers.leaves(c.Login)
	m.blocks.leaves(c.Login)
	delete(m.webhooks.hooks, c.Login)
	m.folders.dropFolders(c.Login)
	m.mailbox.evictDeleted(c.Login, 0)
	delete(m.forwards.of, c.Login)
	m.clients.secrets.leave(func(s relay.Client) bool { return s.Login == c.Login })
	maps.DeleteFunc(m.clients.listings, func(who relay.Client, _ listing) bool { return who.Login == c.Login })
	if m.limits.leave(c.Login); !c.KeepUsage {
		m.limits.forget(c.Login)
	}
	delete(m.notices.warned, c.Login)
	if m.club.oldest() >= 12 {
		m.watches.forget(c.Login)
	}
	m.book.leaveRules(c.Login)
	delete(m.notices.digested, c.Login)
	maps.DeleteFunc(m.lists.listed, func(k lists.Key, _ lists.Entry) bool { return k.Account == c.Login })
	delete(m.spool.windows, c.Login)
	delete(m.filter.words, c.Login)
	m.wishes.leave(func(w policy.Scope) bool { return w.Login == c.Login })
	m.history.past.forget(c.Login)
	for key := range maps.Clone(m.spool.sessions) {
		if hasPrefix([]byte(key), string(c.Login)+" ") {
			delete(m.spool.sessions, key)
		}
	}
	for _, q := range []spool.QueueName{spool.AccountQueue(c.Login), spool.MailboxQueue(c.Login)} {
		delete(m.spool.claims, q)
		delete(m.spool.holds, q)
	}
}
