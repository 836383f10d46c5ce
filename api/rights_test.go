package api

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
	"bsmtpd/test/tier"
)

// asked are the calls that callers with an account may make, and what the test asks: queries
// or bodies, in which {login}, {domain} and {id} stand for what is somebody's. A call that is
// not here must be closed to such callers.
var asked = map[string][]string{
	"list-accounts":       {""},
	"get-account":         {""},
	"find-customers":      {"", "?text={login}", "?text=info@{domain}", "?text=example"},
	"explain-account":     {"", "?dns=false", "?locale=nl"},
	"export-accounts":     {"", "?format=jsonl"},
	"list-domains":        {"", "?account={login}"},
	"get-domain":          {""},
	"check-domain":        {""},
	"list-dns":            {"", "?account={login}", "?state=wrong", "?after={login}/a"},
	"get-dns":             {"", "?dns=false"},
	"list-queues":         {"", "?empty=true", "?ages=false", "?after=account/{login}"},
	"get-queue":           {""},
	"hold-queue":          {`{"reason":"holiday"}`},
	"release-queue":       {""},
	"retry-queue":         {""},
	"retry-queues":        {`{"all":true}`, `{"queues":["account/{login}"]}`},
	"list-messages":       {"", "?account={login}", "?queue=account/{login}", "?domain={domain}", "?state=trash", "?state=trash&account={login}", "?after=account/{login}:{id}", "?recipient=*"},
	"get-message":         {""},
	"get-body":            {"", "?headers=true"},
	"search-history":      {"", "?account={login}", "?to=x@{domain}", "?domain={domain}", "?from=friend", "?whom=x", "?after=000000000S000:{login}"},
	"get-history":         {""},
	"act-on-messages":     {`{"action":"hold","ids":["{id}"]}`, `{"action":"retry","filter":{"account":"{login}"}}`, `{"action":"release","filter":{"domain":"{domain}"}}`, `{"action":"requeue","all":true}`, `{"action":"remove","all":true}`, `{"action":"purge","all":true}`},
	"list-suspensions":    {""},
	"sources":             {""},
	"send-login":          {`{"login":"{login}"}`},
	"list-logins":         {"", "?online=true"},
	"get-login":           {""},
	"list-entries":        {"", "?account={login}", "?domain={domain}", "?all=true", "?whom=spam@else.example"},
	"put-entry":           {`{"whom":"more@else.example"}`, `{"whom":"more@else.example","account":"{login}"}`, `{"whom":"198.51.100.0/24","domain":"{domain}","list":"allow"}`},
	"remove-entry":        {"?whom=spam@else.example", "?whom=spam@else.example&domain={domain}"},
	"import-entries":      {"more@else.example\n", "whom,account,domain\nmore@else.example,{login},\nmore@else.example,,{domain}\n"},
	"export-entries":      {"", "?account={login}", "?all=true"},
	"list-recipients":     {"", "?listed=true"},
	"list-relay-servers":  {""},
	"get-access":          {""},
	"request-access":      {`{"address":"192.0.2.10","ground":"colocation","why":"rack 12"}`},
	"test-relay":          {`{"address":"192.0.2.10"}`},
	"get-case":            {""},
	"write-in-case":       {`{"text":"it is mended"}`},
	"get-relay-limits":    {""},
	"list-usage":          {"", "?account={login}"},
	"explain-relay":       {"?of={login}", "?of={login}&locale=nl", "?of=info@{domain}"},
	"list-forwards":       {""},
	"list-mirrors":        {"", "?account={login}"},
	"get-mirror":          {""},
	"set-mirror":          {`{"keep":"3d"}`, `{"password":"another long password"}`},
	"remove-mirror":       {""},
	"send-mirror":         {`{"dry_run":true}`},
	"list-events":         {"", "?after=now", "?last=1&types=login"},
	"get-feed":            {""},
	"set-feed":            {`{"on":true}`},
	"list-webhooks":       {"", "?account={login}"},
	"add-webhook":         {`{"url":"https://{domain}/{role}"}`},
	"get-webhook":         {""},
	"remove-webhook":      {""},
	"try-webhook":         {`{}`},
	"rotate-webhook":      {`{}`},
	"resume-webhook":      {`{}`, `{"after":"now"}`},
	"list-passwords":      {""},
	"set-password":        {`{"old":"{login}{login}"}`, `{"password":"een goed wachtwoord","old":"{login}{login}"}`, `{"atrn":true}`},
	"remove-password":     {"", "?atrn=true"},
	"set-server-password": {`{}`},
	"get-recipients":      {""},
	"get-recipient":       {""},
	"put-recipients":      {`{"addresses":["a@{domain}","b"]}`},
	"change-recipients":   {`{"add":["a@{domain}"],"remove":["b"],"reset":["c"]}`, `{"reset_all":true}`},
	"get-account-filter":  {""},
	"set-account-filter":  {`{"greylist":"off"}`},
	"get-domain-filter":   {""},
	"set-domain-filter":   {`{"subject":"[spam]"}`, `{}`},
	"check-header":        {`{"summary":[]}`, `{"summary":["verdict=accept; score=0.0; node={login}"],"message_id":"{id}"}`},
	"list-quarantine":     {"", "?words=true&order=newest", "?account={login}", "?queue=quarantine/{login}", "?domain={domain}", "?after=quarantine/{login}:{id}"},
	"get-quarantined":     {""},
	"act-on-quarantine":   {`{"action":"release","ids":["{id}"]}`, `{"action":"remove","filter":{"account":"{login}"}}`, `{"action":"release","filter":{"domain":"{domain}"}}`, `{"action":"release","all":true}`},
	"list-offers":         {""},
	"order":               {`{"name":"More room","price":"2.50"}`},
	"set-contact":         {`{"contact":"me@{domain}"}`, `{"locale":"nl"}`},
	"get-trail":           {"", "?after=3&limit=1"},
	"advise-account":      {"?dns=false", "?locale=nl"},
	"teach-filter":        {"?as=spam", "?as=ham&back=true&account={login}"},
	"teach-message":       {"?as=spam", "?as=ham&account={login}"},
	"get-dkim":            {"", "?dns=false"},
	"get-spf":             {""},
	"get-mailbox":         {""},
	"add-folder":          {`{"name":"of {role}"}`},
	"act-on-letters":      {`{"action":"seen","uids":[1]}`, `{"action":"trash","uids":[1]}`, `{"action":"delete","uids":[2]}`},
	"list-letters":        {"", "?words=to"},
	"get-letter":          {""},
	"get-letter-html":     {""},
	"get-letter-source":   {""},
	"get-letter-file":     {""},
	"get-draft":           {"", "?folder=2&uid=1&all=true"},
	"send-letter":         {`{"from":"info@{domain}","to":"friend@else.example"}`},
	"set-account-route":   {`{"route":"127.0.0.1"}`, `{"route":"192.0.2.10:22","dry_run":true}`},
	"set-domain-route":    {`{"route":"mail.nowhere.example","dry_run":true}`, `{"route":"10.0.0.1"}`},
}

// Of people who have logged in, some may make fewer calls than a token with the same account.
var (
	forReaders  = []string{"list-quarantine", "get-quarantined", "act-on-quarantine"}
	forPartners = []string{"list-accounts", "find-customers"}                                                              // without naming an account
	notPartners = []string{"set-password", "remove-password", "set-contact", "set-mirror", "remove-mirror", "send-mirror"} // nor with one
	hooksOwn    = []string{"add-webhook", "remove-webhook", "try-webhook", "rotate-webhook", "resume-webhook"}             // the same
	notLookers  = []string{"visit-account"}                                                                                // whoever looks as the customer

	// Nobody but the customer himself.
	hisAlone = []string{"get-mailbox", "add-folder", "act-on-letters", "list-letters", "get-letter", "get-letter-html", "get-letter-source", "get-letter-file", "get-draft", "send-letter"}
)

// A call that was renamed, or never registered, is not asked for nothing.
func TestAllCallsThatAreAskedForAreThere(t *testing.T) {
	tier.LongUnderRace(t)
	there := map[string]bool{}
	for _, op := range newTown(t).operations() {
		there[op.ID] = true
	}
	for id := range asked {
		if !there[id] {
			t.Errorf("there is no call %s", id)
		}
	}
}

// zebra is in all that the other account has, and in nothing else.
const zebra = "zebra"

// someone is whose things a request names.
type someone struct{ login, domain, id string }

func (who *someone) in(text string) string {
	return strings.NewReplacer("{login}", who.login, "{domain}", who.domain, "{address}", "info@"+who.domain, "{kind}", "account", "{name}", who.login, "{server}", "office", "{id}", who.id,
		"{case}", "1", "{webhook}", "1", "{folder}", "2", "{uid}", "1", "{part}", "1").Replace(text)
}

// neighbours is a town with mail of every sort for jansen and for zebra. One message is for both.
func neighbours(t *testing.T) (w *town, jansen, other someone) {
	w, _ = clustered(t)
	w.withFolders()
	w.sources = []netip.Addr{netip.MustParseAddr("203.0.113.1")}
	w.account("jansen", "192.0.2.10")
	w.account(zebra, "192.0.2.99")
	w.account("gone")
	w.out.addrs["mail.jansen.example"] = []netip.Addr{netip.MustParseAddr("192.0.2.99")}
	route, contact, reason := "mail.jansen.example", mail.Address("boss@zebra-office.example"), "the zebra is ill"
	w.must(w.admin.SetDomain(w.ctx(), "jansen.example", wire.DomainPatch{Route: &route}))
	w.must(w.admin.SetAccount(w.ctx(), zebra, wire.AccountPatch{Contact: &contact}))
	// What is asked for stands in several queues, and in zebra's was removed from one.
	jansen = someone{"jansen", "jansen.example", w.letter("To both", "account/jansen", "quarantine/jansen", "account/zebra", "mailbox/zebra", "quarantine/zebra")}
	other = someone{zebra, "zebra.example", w.letter("To zebra", "account/zebra", "mailbox/zebra", "quarantine/zebra")}
	w.must(w.admin.Act(w.ctx(), wire.Action{Action: "remove", Filter: &wire.Filter{Queue: "account/zebra"}, Reason: "zebra asked"}, nil))
	w.must(w.admin.Act(w.ctx(), wire.Action{Action: "remove", IDs: []string{w.letter("To jansen", "account/jansen")}}, nil))
	for _, login := range []string{"jansen", zebra} {
		w.must(w.admin.SendLogin(w.ctx(), wire.LoginEvent{Login: mail.Login(login), NAS: "nas-" + login, Session: login + "-1"}))
		w.letter("To "+login, "account/"+login)
		w.attempt("account/"+login, "the server of "+login+" is closed", 0)
	}
	w.letter("To the world", "out/zebras.example")
	for _, login := range []mail.Login{"jansen", zebra} {
		for _, p := range []struct {
			server string
			wire.SetPassword
		}{{"", wire.SetPassword{}}, {"", wire.SetPassword{ATRN: true}}, {"office", wire.SetPassword{}}} {
			w.must(w.admin.SetPassword(w.ctx(), login, p.server, p.SetPassword))
		}
		for _, domain := range []mail.Domain{"", mail.Domain(login) + ".example"} {
			w.must(w.admin.PutEntry(w.ctx(), wire.ListPut{ListEntry: wire.ListEntry{Whom: "spam@else.example", Account: login, Domain: domain, Reason: string(login) + " does not like it"}}))
		}
	}
	for _, login := range []string{"jansen", zebra} {
		w.must(w.admin.SetAccountFilter(w.ctx(), mail.Login(login), wire.Filters{"subject": "[" + login + "]"}))
		w.must(w.admin.SetDomainFilter(w.ctx(), mail.Domain(login+".example"), wire.Filters{"subject": "[mail to " + login + "]"}))
		w.must(w.admin.SetMirror(w.ctx(), mail.Domain(login+".example"), wire.SetMirror{Password: "a long password"}))
		w.watches(mail.Login(login), mail.Domain(login+".example"), "mx-elsewhere")
		w.must(w.admin.Complain(w.ctx(), mail.Login(login), wire.PutAccessComplaint{Text: "spam of " + login}))
		w.must(w.admin.AddWebhook(w.ctx(), mail.Login(login), wire.AddWebhook{URL: "https://" + login + ".example/events"}))
		w.happens(mail.Login(login), login)
		w.suspect(login, "stripes of "+login, mail.Address("x@"+login+".example"))
	}
	for name, put := range map[string]wire.PutPerson{"marloes": {Role: "operator"}, "anna": {Role: "helpdesk"}, "acme": {Role: "partner"}, "stripes": {Role: "partner", Mail: "x@zebra.example"}} {
		w.must(w.admin.PutPerson(w.ctx(), name, put))
	}
	run(t, w.admin.SetPartner(w.ctx(), "jansen", "acme"))
	run(t, w.admin.SetPartner(w.ctx(), zebra, "stripes"))
	w.enter("session_zebra", users.AccountPrincipal(zebra))
	w.enter("session_zebras_reader", users.ReaderPrincipal("info@zebra.example"))
	run(t, w.PutFactor(w.ctx(), users.PutTOTP{Principal: users.AccountPrincipal(zebra), Secret: "JBSWY3DPEHPK3PXP"}))
	run(t, w.admin.HoldQueue(w.ctx(), "account/zebra", wire.QueueHold{Reason: reason}))
	run(t, w.admin.Suspend(w.ctx(), wire.Suspension{Scope: "account/zebra", Reason: reason}))
	run(t, w.admin.RemoveDomain(w.ctx(), "gone.example"))
	run(t, w.admin.RemoveAccount(w.ctx(), "gone"))
	return w, jansen, other
}

// must is for calls whose answer does not matter.
func (w *town) must(_ any, err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// letter queues one message in several queues; the ID.
func (w *town) letter(text string, queues ...string) string {
	w.t.Helper()
	text = "Subject: " + text + "\r\n\r\n"
	c := spool.Enqueue{Envelope: mail.Envelope{From: "friend@else.example"}, Size: int64(len(text))}
	for _, q := range queues {
		_, name, _ := strings.Cut(q, "/")
		c.Targets = append(c.Targets, spool.Target{Queue: spool.QueueName(q), To: []mail.Recipient{{Address: mail.Address("x@" + name + ".example")}}})
	}
	var out spool.EnqueueResult
	w.must(nil, w.apply(func(m *spool.Txn) (err error) {
		if out, err = m.EnqueueFiltered(arriving(c), []byte(text)); err != nil {
			return err
		}
		past := history.Writer{Tx: m.Tx, Now: m.Now, CommandID: out.ID}
		for _, t := range c.Targets {
			a := history.Attempt{Login: t.Queue.Login(), From: c.Envelope.From, To: []mail.Address{t.To[0].Address}, Size: c.Size}
			if err := errors.Join(past.RecordArrival(out.ID, &a), past.RecordEvent(a.Login, out.ID, history.Event{Kind: history.Delivered, To: a.To, By: string(t.To[0].Address.Domain())})); err != nil {
				return err
			}
		}
		return nil
	}))
	return out.ID.String()
}

// rowsWith are all rows in which a word stands.
func (w *town) rowsWith(word string) map[string]string {
	out := map[string]string{}
	var err error
	for k, v := range w.store.Scan([]byte{0}, []byte{0xff}, &err) {
		if strings.Contains(string(k)+string(v), word) {
			out[string(k)] = string(v)
		}
	}
	if err != nil || len(out) == 0 {
		w.t.Fatal(len(out), err)
	}
	return out
}

// operation is a call as the OpenAPI document has it.
type operation struct {
	ID           string `json:"operationId"`
	Security     []map[string][]endpoint.Scope
	method, path string
}

func (w *town) operations() (out []operation) {
	var doc struct {
		Paths map[string]map[string]operation
	}
	_, text := w.rawAdmin("GET", wire.Prefix+"/openapi.json", "")
	if err := json.Unmarshal([]byte(text), &doc); err != nil {
		w.t.Fatal(err)
	}
	for _, path := range slices.Sorted(maps.Keys(doc.Paths)) {
		for _, method := range slices.Sorted(maps.Keys(doc.Paths[path])) {
			op := doc.Paths[path][method]
			op.method, op.path = strings.ToUpper(method), path
			out = append(out, op)
		}
	}
	return out
}

// role is a token, whose text is its name, or a session.
type role struct {
	name    string
	scope   endpoint.Scope
	account string

	who    users.Principal // of a session
	behalf bool            // he says for which account
}

// mayAsk is what the table says of a call.
func (r role) mayAsk(op operation) bool {
	_, open := asked[op.ID]
	switch {
	case r.who != "" && r.name != "session_customer" && slices.Contains(hisAlone, op.ID):
		return false
	case r.scope == endpoint.ScopeQuarantine:
		return slices.Contains(forReaders, op.ID)
	case r.name == "session_partner":
		return slices.Contains(forPartners, op.ID)
	case r.name == "session_partner_for" && slices.Contains(slices.Concat(notPartners, hooksOwn), op.ID), r.name == "session_looks" && slices.Contains(notLookers, op.ID):
		return false
	}
	return r.scope.Allows(op.Security[0]["bearer"][0]) && (r.account == "" || open && r.account != "gone")
}

// limited is who must not hear of others.
func (r role) limited() bool { return r.account != "" || r.name == "session_partner" }

// enter begins a session with a token, as if a password had been right just now.
func (w *town) enter(token string, who users.Principal) users.Session {
	w.t.Helper()
	s := users.Session{Principal: who}
	login := who.Account()
	if a := who.Reader(); a != "" {
		at, err := w.Directory().Lookup(a)
		w.must(nil, err)
		login = at.Account.Login
	}
	if name := who.User(); name != "" {
		p, err := w.Users().User(name)
		w.must(nil, err)
		s.OwnerCreated, s.PasswordSetAt = p.Created, p.PasswordSetAt
	} else {
		a, err := w.Directory().Account(login)
		w.must(nil, err)
		s.OwnerCreated = a.Created
		if who.Account() != "" {
			s.PasswordSetAt, err = identity.PasswordSetAt(w.server.deps.Node.Secrets(), login, a.Created)
			w.must(nil, err)
		}
	}
	s.Digest = sha256.Sum256([]byte(token))
	w.must(nil, w.StartSession(w.ctx(), users.StartSession{Digest: s.Digest, Lifetime: time.Hour, Session: s}))
	return s
}

var roles = []role{ // those with an account first: the others change whose things there are
	{name: "his-login", scope: endpoint.ScopeLogin, account: "jansen"}, {name: "his-read", scope: endpoint.ScopeRead, account: "jansen"}, {name: "his-admin", scope: endpoint.ScopeAdmin, account: "jansen"},
	{name: "gone-login", scope: endpoint.ScopeLogin, account: "gone"}, {name: "gone-read", scope: endpoint.ScopeRead, account: "gone"}, {name: "gone-admin", scope: endpoint.ScopeAdmin, account: "gone"},
	{name: "session_reader", scope: endpoint.ScopeQuarantine, account: "jansen", who: "reader/x@jansen.example"},
	{name: "session_customer", scope: endpoint.ScopeAdmin, account: "jansen", who: "account/jansen"},
	{name: "session_partner", scope: endpoint.ScopeAdmin, who: "person/acme"},
	{name: "session_partner_for", scope: endpoint.ScopeAdmin, account: "jansen", who: "person/acme", behalf: true},
	{name: "session_looks", scope: endpoint.ScopeRead, account: "jansen", who: "person/marloes", behalf: true},
	{name: "session_helpdesk", scope: endpoint.ScopeHelpdesk, who: "person/anna"},
	{name: "login", scope: endpoint.ScopeLogin}, {name: "read", scope: endpoint.ScopeRead}, {name: "admin", scope: endpoint.ScopeAdmin},
	{name: "session_operator", scope: endpoint.ScopeAdmin, who: "person/marloes"}, {name: "socket", scope: endpoint.ScopeAdmin},
}

func (w *town) ask(r role, op operation, what string, who someone) (int, string) {
	path, body := who.in(op.path), strings.ReplaceAll(who.in(what), "{role}", r.name)
	if strings.HasPrefix(body, "?") {
		path, body = path+body, ""
	}
	if r.name == "socket" {
		return w.rawAdmin(op.method, path, body)
	}
	header := []string{"Authorization", "Bearer " + r.name}
	if r.who != "" { // anew each time: what was asked before may have ended it
		s := w.enter(r.name, r.who)
		if r.name == "session_looks" {
			w.must(nil, w.Look(w.ctx(), users.ViewAccount{Digest: s.Digest, Login: "jansen"}))
		}
	}
	if r.behalf {
		header = append(header, wire.ForHeader, r.account)
	}
	return w.raw(w.tcp.URL, op.method, path, body, header...)
}

// Every call there is, with every role. Who has an account gets an answer where asked says so,
// and in no answer, errors included, is anything of the other account. What is that one's is
// told like what is nobody's, damaged rows too, and stays as it was.
func TestNobodySeesWhatIsAnothers(t *testing.T) {
	tier.LongUnderRace(t)
	for _, op := range newTown(t).operations() {
		t.Run(op.ID, func(t *testing.T) {
			w, jansen, other := neighbours(t)
			w.walk(op, jansen, other)
		})
		t.Run(op.ID+"/damaged", func(t *testing.T) {
			w, jansen, other := neighbours(t)
			for key := range w.rowsWith(zebra) {
				if strings.Contains(key, zebra) {
					run(t, w.apply(func(m *spool.Txn) error { return m.Tx.Set([]byte(key), []byte("no zebra wrote this")) }))
				}
			}
			w.walk(op, jansen, other)
		})
	}
}

// walk makes one call with all roles.
func (w *town) walk(op operation, jansen, other someone) {
	if strings.HasPrefix(op.path, wire.Prefix+"/me") || op.method == "POST" && strings.HasPrefix(op.path, wire.Prefix+"/sessions") {
		return // it is about the caller himself, whoever he is, or nobody is known yet
	}
	var lines []string
	for _, r := range roles {
		if r.who != "" {
			continue
		}
		lines = append(lines, fmt.Sprintf("%s %s %s %s", r.name, r.scope, digest(r.name), r.account))
	}
	if err := w.tokens(lines...); err != nil {
		w.t.Fatal(err)
	}
	whats := asked[op.ID]
	if len(whats) == 0 {
		whats = []string{""}
	}
	before := w.rowsWith(zebra)
	removed := map[string]bool{} // by the roles before
	for _, r := range roles {
		may := r.mayAsk(op)
		for _, what := range whats {
			code, text := w.ask(r, op, what, jansen)
			if (code != 403) != may || may && r.account != "" && code/100 != 2 && !(removed[what] && code == 404) {
				w.t.Errorf("%s asks with %q: %d %s", r.name, what, code, text)
			}
			removed[what] = removed[what] || op.method == "DELETE" && code/100 == 2
			if r.limited() {
				w.silent(r, op, what, other, text)
			}
		}
		if r.limited() && !maps.Equal(before, w.rowsWith(zebra)) {
			w.t.Errorf("%s has changed what is the other's", r.name)
		}
	}
}

// silent fails if a caller with an account hears of the other one: in mine, what he was told of
// his own, or when he asks for the other's things.
func (w *town) silent(r role, op operation, what string, other someone, mine string) {
	nobody := someone{"nobody", "nobody.example", mail.NewID(1<<40, 0).String()}
	code, his := w.ask(r, op, what, other)
	if strings.Contains(mine+his, zebra) {
		w.t.Errorf("%s asks with %q and hears of the other: %s\n%s", r.name, what, mine, his)
	}
	none, nothing := w.ask(r, op, what, nobody)
	if named := other.in(op.path+what) != op.path+what; named && (code != none || strings.ReplaceAll(his, other.id, nobody.id) != nothing) {
		w.t.Errorf("%s asks with %q and can tell another's from nobody's: %d %s\n%d %s", r.name, what, code, his, none, nothing)
	}
	if len(w.out.dialled) > 0 {
		w.t.Errorf("%s had the server connect to %s", r.name, w.out.dialled)
	}
}

// A page, a command and a program get the same answer, whoever of those who may asks.
func TestWhoHasAnAccountSeesAllThatIsHis(t *testing.T) {
	w, jansen, _ := neighbours(t)
	run(t, w.tokens("his admin "+digest("his")+" Jansen"))
	ask := func(path string) (his, all string) {
		path = wire.Prefix + jansen.in(path)
		_, his = w.raw(w.tcp.URL, "GET", path, "", "Authorization", "Bearer his")
		_, all = w.rawAdmin("GET", path, "")
		return his, all
	}
	for _, path := range []string{"/accounts/{login}", "/domains?account={login}", "/domains/{domain}", "/queues/account/{login}",
		"/messages?account={login}", "/messages?account={login}&state=trash", "/messages/{id}/body", "/logins/{login}", "/delivery/sources"} {
		if his, all := ask(path); his != all || !strings.Contains(his, "{") && !strings.Contains(his, "Subject") {
			t.Errorf("%s: he gets\n%s\nand everybody else\n%s", path, his, all)
		}
	}
	for _, path := range []string{"/accounts", "/domains", "/queues?empty=true", "/messages", "/messages?state=trash", "/logins"} {
		his, all := ask(path)
		var want string
		for line := range strings.Lines(all) {
			if strings.Contains(line, `"account":"jansen"`) || strings.Contains(line, `"login":"jansen"`) {
				want += line
			}
		}
		if his != want || his == "" {
			t.Errorf("%s: he gets\n%s\nof\n%s", path, his, all)
		}
	}
	// Mail to the world is nobody's.
	for _, path := range []string{"/queues/out/zebras.example", "/queues/out/nowhere.example", "/messages?queue=out/zebras.example", "/queues/mailbox/zebra"} {
		if his, _ := ask(path); !strings.Contains(his, "not found in account jansen") {
			t.Errorf("%s: he gets %s", path, his)
		}
	}
	w.raw(w.tcp.URL, "POST", wire.Prefix+"/messages/actions", `{"action":"retry","all":true}`, "Authorization", "Bearer his")
	if _, audit := w.rawAdmin("GET", wire.Prefix+"/audit?limit=1", ""); !strings.Contains(audit, "account=jansen") || strings.Contains(audit, "ALL") {
		t.Errorf("the audit takes all that is his for all there is: %s", audit)
	}
}
