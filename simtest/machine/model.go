package machine

import (
	"fmt"
	"maps"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/inbox"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// violation is a failed check. invariant is the number of the simulation invariant in doc/reference/guarantees.md,
// or 0 for any other reply or record that differs from the model.
type violation struct {
	invariant int
	detail    string
}

func (v violation) Error() string { return fmt.Sprintf("invariant %d: %s", v.invariant, v.detail) }

// fail ends the run by panicking with a violation.
func fail(invariant int, format string, args ...any) {
	panic(violation{invariant, fmt.Sprintf(format, args...)})
}

// baseModel is the state that the feature models share: the time, the settings, the accounts and the domains.
type baseModel struct {
	now       mail.Time
	settings  machine.Settings
	accounts  map[mail.Login]int64 // each account's configured quota
	domains   map[mail.Domain]mail.Login
	isPushed  map[mail.Domain]bool
	createdAt map[mail.Login]mail.Time // each account's creation time
}

// model is the expected state, kept in maps. It receives each command and its reply in log order, and fails the run
// if the reply is not the expected one.
//
// Each feature has its own model, which may use those listed before it. This type dispatches commands to them and
// handles the commands that affect many features.
type model struct {
	*baseModel

	membership    *membershipModel
	rules         *ruleModel
	folders       *folderModel
	spool         *spoolModel
	mailbox       *mailboxModel
	history       *historyModel
	notices       *noticeModel
	outages       *outageModel
	votes         *voteModel
	announcements *announcementModel
	port25        *port25Model
	dkim          *dkimModel
	dnsWatch      *dnsWatchModel
	webhooks      *webhookModel
	learned       *learnedModel
	lists         *listModel
	policies      *policyModel
	forwards      *forwardModel
	clients       *relayClientModel
	users         *userModel
	limits        *limitsModel
	inbox         *inboxModel
	pickup        *pickupModel
	mirrors       *mirrorModel
	ownership     *ownershipModel
	screening     *screeningModel
	objects       *objectModel

	restores map[mail.Login]directory.RestoreState // of the accounts that have been restored
}

func newModel() *model {
	base := &baseModel{
		settings:  machine.DefaultSettings(),
		accounts:  map[mail.Login]int64{},
		domains:   map[mail.Domain]mail.Login{},
		isPushed:  map[mail.Domain]bool{},
		createdAt: map[mail.Login]mail.Time{},
	}
	m := &model{baseModel: base}
	m.restores = map[mail.Login]directory.RestoreState{}
	m.membership = newMembershipModel()
	m.objects = &objectModel{baseModel: base, packs: map[body.PackNumber]*packModel{}}
	m.rules = newRuleModel(base, m.membership)
	m.folders = newFolderModel(base)
	m.spool = newSpoolModel(base, m.rules, m.folders)
	m.mailbox = &mailboxModel{baseModel: base, folders: m.folders, spool: m.spool}
	m.history = newHistoryModel(base, m.spool)
	m.notices = newNoticeModel(base, m.spool)
	m.announcements = &announcementModel{baseModel: base, spool: m.spool}
	m.port25 = newPort25Model(base, m.spool)
	m.dkim = newDKIMModel(base)
	m.dnsWatch = newDNSWatchModel(base, m.spool)
	m.webhooks = newWebhookModel(base, m.spool)
	m.learned = newLearnedModel(base)
	m.lists = newListModel(base)
	m.policies = newPolicyModel(base)
	m.forwards = newForwardModel(base)
	m.clients = newRelayClientModel(base, m.spool)
	m.users = newUserModel(base, m.spool)
	m.limits = newLimitsModel(base, m.spool, m.history)
	m.inbox = newInboxModel(base, m.spool, m.users, m.limits)
	m.votes = &voteModel{baseModel: m.baseModel, byLogin: map[mail.Login]map[string]modelVote{}}
	m.outages = &outageModel{spool: m.spool, open: map[mail.Login][]mail.Time{}}
	m.pickup = newPickupModel(m.limits)
	m.mirrors = newMirrorModel(base, m.spool, m.history, m.limits)
	m.ownership = newOwnershipModel(base, m.rules, m.spool, m.history, m.dkim, m.learned, m.policies, m.forwards,
		m.mirrors)
	m.screening = &screeningModel{baseModel: base, rules: m.rules, spool: m.spool, mailbox: m.mailbox,
		history: m.history, limits: m.limits, mirrors: m.mirrors}
	return m
}

func (m *model) putAccounts(c directory.PutAccounts, results []directory.PutResult) {
	for i, it := range c.Items {
		_, exists := m.accounts[it.Account.Login]
		expectErr(results[i].Err(), it.IfVersion == 0 && exists, mail.Exists)
		if results[i].Err() == nil {
			m.accounts[it.Account.Login] = it.Account.Quota
			if !exists {
				m.limits.resetAccount(it.Account.Login)
				m.createdAt[it.Account.Login] = m.now
			}
		}
	}
}

func (m *model) putDomains(c directory.PutDomains, results []directory.PutResult) {
	for i, it := range c.Items {
		_, exists := m.accounts[it.Domain.Login]
		expectErr(results[i].Err(), !exists, mail.NotFound)
		if exists {
			if m.domains[it.Domain.Name] != it.Domain.Login {
				m.detachDomain(it.Domain.Name)
			}
			m.domains[it.Domain.Name] = it.Domain.Login
			m.isPushed[it.Domain.Name] = it.Domain.IsPushed()
			m.ownership.restore(it.Domain.Name)
			if !it.Domain.IsPushed() {
				m.inbox.endLinks(func(link inbox.Link) bool { return link.Login == it.Domain.Login && !m.isPushed[link.Domain] })
			}
		}
	}
}

// detachDomain updates all feature models for a domain that leaves its account.
func (m *model) detachDomain(name mail.Domain) {
	m.ownership.retain(name)
	m.inbox.endLinks(func(link inbox.Link) bool { return link.Domain == name })
	m.learned.removeDomain(name, m.now)
	m.policies.removeIf(func(scope policy.Scope) bool { return scope.Domain == name })
	m.forwards.removeDomain(name)
	m.mirrors.removeDomain(name)
	if m.membership.minProtocol() >= 12 { // a node at an older protocol version would keep the record
		m.dnsWatch.removeDomain(m.domains[name], name)
	}
	maps.DeleteFunc(m.dkim.byDomain, func(s domainKey, _ []signingKey) bool { return s.domain == name && s.login != "" })
	maps.DeleteFunc(m.dnsWatch.spfFailures, func(s domainKey, _ listing) bool { return s.domain == name })
}

func (m *model) removeAccount(c directory.RemoveAccount, err error) {
	_, exists := m.accounts[c.Login]
	_, messages := m.spool.usage(c.Login)
	ownsDomain := slices.Contains(slices.Collect(maps.Values(m.domains)), c.Login)
	switch {
	case messages > 0 || m.spool.queueLen(spool.QuarantineQueue(c.Login)) > 0 || exists && ownsDomain:
		expectErr(err, true, mail.Conflict)
	default:
		expectErr(err, !exists, mail.NotFound)
	}
	if err != nil {
		return
	}
	delete(m.accounts, c.Login)
	delete(m.restores, c.Login)
	delete(m.spool.overflows, c.Login)
	m.ownership.purgeRetained(func(d directory.AccountDomain) bool { return d.Login == c.Login })
	m.clients.servers.removeAccount(c.Login)
	m.clients.removeRequests(c.Login)
	m.port25.removeAccount(c.Login)
	m.inbox.removeAccount(c.Login)
	delete(m.webhooks.hooks, c.Login)
	delete(m.outages.open, c.Login)
	m.folders.removeAccount(c.Login)
	m.mailbox.evictDeleted(c.Login, 0)
	delete(m.forwards.byAccount, c.Login)
	m.clients.secrets.removeIf(func(s relay.Client) bool { return s.Login == c.Login })
	maps.DeleteFunc(m.clients.listings, func(client relay.Client, _ listing) bool { return client.Login == c.Login })
	if m.limits.removeAccount(c.Login); !c.KeepUsage {
		m.limits.resetAccount(c.Login)
	}
	delete(m.spool.warnings, c.Login)
	if m.membership.minProtocol() >= 12 {
		m.dnsWatch.removeAccount(c.Login)
	}
	m.rules.removeAccount(c.Login)
	delete(m.notices.digestCursor, c.Login)
	maps.DeleteFunc(m.lists.entries, func(k lists.Key, _ lists.Entry) bool { return k.Account == c.Login })
	delete(m.spool.debounceStart, c.Login)
	delete(m.learned.tokens, c.Login)
	delete(m.votes.byLogin, c.Login)
	m.policies.removeIf(func(scope policy.Scope) bool { return scope.Login == c.Login })
	m.history.attempts.removeAccount(c.Login)
	for key := range maps.Clone(m.spool.nasSessions) {
		if hasPrefix([]byte(key), string(c.Login)+" ") {
			delete(m.spool.nasSessions, key)
		}
	}
	for _, q := range []spool.QueueName{spool.AccountQueue(c.Login), spool.MailboxQueue(c.Login)} {
		delete(m.spool.claims, q)
		delete(m.spool.holds, q)
	}
}
