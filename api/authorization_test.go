package api

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/inbox"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// accountRequests lists the operations open to account-restricted callers, with the query strings or bodies to
// test. {login}, {domain} and {id} are replaced with a resourceOwner's values.
var accountRequests = map[string][]string{
	"list-accounts":      {"", "?state=active&plan=free", "?state=suspended", "?full=true", "?no_route=true", "?partner=nobody"},
	"get-account":        {""},
	"find-customers":     {"", "?text={login}", "?text=info@{domain}", "?text=example"},
	"explain-account":    {"", "?dns=false", "?locale=nl"},
	"export-accounts":    {"", "?format=jsonl"},
	"list-domains":       {"", "?account={login}"},
	"get-domain":         {""},
	"check-domain":       {""},
	"list-dns":           {"", "?account={login}", "?state=wrong", "?after={login}/a"},
	"get-dns":            {"", "?dns=false"},
	"list-queues":        {"", "?empty=true", "?ages=false", "?after=account/{login}"},
	"get-queue":          {""},
	"hold-queue":         {`{"reason":"holiday"}`},
	"release-queue":      {""},
	"retry-queue":        {""},
	"retry-queues":       {`{"all":true}`, `{"queues":["account/{login}"]}`},
	"list-messages":      {"", "?account={login}", "?queue=account/{login}", "?domain={domain}", "?state=trash", "?state=trash&account={login}", "?after=account/{login}:{id}", "?recipient=*"},
	"get-message":        {""},
	"get-body":           {"", "?headers=true"},
	"search-history":     {"", "?account={login}", "?to=x@{domain}", "?domain={domain}", "?from=friend", "?whom=x", "?message_id=x@{domain}", "?after=000000000S000:{login}"},
	"get-history":        {""},
	"report-history":     {`{"as":"spam"}`, `{"as":"none","account":"{login}"}`},
	"get-filter-stats":   {"", "?account={login}"},
	"act-on-messages":    {`{"action":"hold","ids":["{id}"]}`, `{"action":"retry","filter":{"account":"{login}"}}`, `{"action":"release","filter":{"domain":"{domain}"}}`, `{"action":"requeue","all":true}`, `{"action":"remove","all":true}`, `{"action":"purge","all":true}`},
	"list-suspensions":   {""},
	"sources":            {""},
	"send-login":         {`{"login":"{login}"}`},
	"list-logins":        {"", "?online=true"},
	"get-login":          {""},
	"list-entries":       {"", "?account={login}", "?domain={domain}", "?all=true", "?whom=spam@else.example"},
	"put-entry":          {`{"whom":"more@else.example"}`, `{"whom":"more@else.example","account":"{login}"}`, `{"whom":"198.51.100.0/24","domain":"{domain}","list":"allow"}`},
	"remove-entry":       {"?whom=spam@else.example", "?whom=spam@else.example&domain={domain}"},
	"import-entries":     {"more@else.example\n", "whom,account,domain\nmore@else.example,{login},\nmore@else.example,,{domain}\n"},
	"export-entries":     {"", "?account={login}", "?all=true"},
	"list-recipients":    {"", "?listed=true"},
	"list-relay-servers": {""},

	"list-all-relay-servers": {""},
	"add-relay-server":       {`{"address":"192.0.2.10"}`},
	"remove-relay-server":    {""},
	"list-relay-requests":    {""},
	"withdraw-relay-request": {""},

	"get-access":          {""},
	"request-access":      {`{"address":"192.0.2.10","ground":"colocation","why":"rack 12"}`},
	"answer-access":       {`{"address":"192.0.2.10","text":"it runs Postfix"}`},
	"test-relay":          {`{"address":"192.0.2.10"}`},
	"get-case":            {""},
	"write-in-case":       {`{"text":"it is mended"}`},
	"get-relay-limits":    {""},
	"list-usage":          {"", "?account={login}"},
	"explain-relay":       {"?of={login}", "?of={login}&locale=nl", "?of=info@{domain}"},
	"list-forwards":       {""},
	"put-forward":         {`{"to":["pupil@jansen.example"]}`},
	"resume-forward":      {`{"to":["pupil@jansen.example"]}`},
	"remove-forward":      {""},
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
	"get-ldap":            {""},
	"put-ldap":            {`{"url":"ldaps://dc.{domain}","base_dn":"dc=example"}`},
	"remove-ldap":         {""},
	"sync-ldap":           {`{}`, `{"accept_shrink":true}`},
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
	"set-outage-notice":   {`{"after":"2h"}`},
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
	"get-draft":           {"", "?folder=2&uid=1&all=true", "?folder=2&uid=1&mode=forward"},
	"upload-file":         {"?name=a.txt"},
	"save-draft":          {`{"from":"info@{domain}","to":"friend@"}`},
	"send-letter":         {`{"from":"x@{domain}","to":"friend@else.example"}`},
	"set-account-route":   {`{"route":"127.0.0.1"}`, `{"route":"192.0.2.10:22","dry_run":true}`},
	"set-address-route":   {`{"addresses":["bob"],"route":"mail.nowhere.example","dry_run":true}`, `{"addresses":["bob"],"route":"mail.nowhere.example"}`},
	"set-domain-route":    {`{"route":"mail.nowhere.example","dry_run":true}`, `{"route":"10.0.0.1"}`},

	"create-inbox-links": {`{"address":"x@{domain}"}`, `{"waiting":true}`},
	"list-inbox-links":   {""},
	"revoke-inbox-links": {`{"all":true}`},

	"list-user-mailboxes":       {""},
	"add-user-mailbox":          {`{"address":"{role}@{domain}","quota":1000}`},
	"get-user-mailbox":          {""},
	"set-user-mailbox":          {`{"add_aliases":["{role}@{domain}"],"send_as":["*"]}`},
	"set-user-mailbox-password": {`{}`},
	"remove-user-mailbox":       {""},
	"recover-user-mailbox":      {""},
}

// mailboxUserRequests is like accountRequests, for callers whose account is a user mailbox; see
// TestMailboxUserIsolation. For other operations, accountRequests applies.
var mailboxUserRequests = map[string][]string{
	"set-password":   {`{"old":"{login}{login}","password":"een goed wachtwoord"}`},
	"put-forward":    {`{"to":["me@else.example"]}`},
	"resume-forward": {`{"to":["me@else.example"]}`},
	"remove-forward": {""},
	"send-letter":    {`{"from":"{from}","to":"friend@else.example"}`},
	"get-draft":      {"", "?folder=1&uid=1&all=true"},
}

// An entry in accountRequests for a renamed or unregistered operation would silently test nothing.
func TestAccountRequestsNameRegisteredOperations(t *testing.T) {
	tier.LongUnderRace(t)
	registered := map[string]bool{}
	for _, op := range newFixture(t).operations() {
		registered[op.ID] = true
	}
	for id := range accountRequests {
		if !registered[id] {
			t.Errorf("there is no call %s", id)
		}
	}
}

// operation is an API operation from the OpenAPI document.
type operation struct {
	ID           string `json:"operationId"`
	Security     []map[string][]endpoint.Scope
	method, path string
}

func (fx *fixture) operations() (out []operation) {
	var doc struct {
		Paths map[string]map[string]operation
	}
	text := openAPIJSON(fx.t)
	if err := json.Unmarshal([]byte(text), &doc); err != nil {
		fx.t.Fatal(err)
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

// role is a test caller with an API token or a session. Its name is also its token.
type role struct {
	name    string
	column  string         // in testdata/roles.txt
	scope   endpoint.Scope // of a token
	account string

	principal users.Principal // set for a session
	onBehalf  bool            // send the account in wire.ForHeader
}

// access is a cell of testdata/roles.txt.
type access string

const (
	allowed       access = "yes"
	partlyAllowed access = "part"
	refused       access = "-"
)

// readRoleTable returns testdata/roles.txt by operation ID and column.
func readRoleTable(t *testing.T) map[string]map[string]access {
	text, err := os.ReadFile("testdata/roles.txt")
	noError(t, err)
	var columns []string
	table := map[string]map[string]access{}
	for line := range strings.Lines(string(text)) {
		cells := strings.Fields(line)
		switch {
		case len(cells) == 0 || cells[0] == "#":
		case columns == nil:
			columns = cells
		case len(cells) != len(columns):
			t.Fatalf("testdata/roles.txt: %s has %d cells, want %d", cells[0], len(cells), len(columns))
		default:
			table[cells[0]] = map[string]access{}
			for i := 1; i < len(cells); i++ {
				table[cells[0]][columns[i]] = access(cells[i])
			}
		}
	}
	return table
}

// concernsOnlyCaller reports whether op is about the caller's own login, or precedes authentication.
func (op operation) concernsOnlyCaller() bool {
	path := strings.TrimPrefix(op.path, wire.Prefix)
	logsIn := op.method == "POST" && strings.HasPrefix(path, "/sessions")
	return logsIn || path == "/me" || strings.HasPrefix(path, "/me/")
}

// isRestricted reports whether the role must not learn about other accounts.
func (r role) isRestricted() bool { return r.account != "" || r.name == "session_partner" }

// startSession creates a session with the given token, as after a successful login.
func (fx *fixture) startSession(token string, owner users.Principal) users.Session {
	fx.t.Helper()
	s := users.Session{Principal: owner}
	login := owner.Account()
	if a := owner.Reader(); a != "" {
		at, err := fx.Directory().Lookup(a)
		fx.must(nil, err)
		login = at.Account.Login
	}
	if a := owner.Inbox(); a != "" {
		login = "jansen"
		s.Name = fx.ensureInboxLink(login, a)
	}
	if name := owner.User(); name != "" {
		p, err := fx.Users().User(name)
		fx.must(nil, err)
		s.OwnerCreated, s.PasswordSetAt = p.Created, p.PasswordSetAt
	} else {
		a, err := fx.Directory().Account(login)
		fx.must(nil, err)
		s.OwnerCreated = a.Created
		if owner.Account() != "" {
			s.PasswordSetAt, err = fx.server.deps.Node.Credentials().PasswordSetAt(login, a.Created)
			fx.must(nil, err)
		}
	}
	s.Digest = sha256.Sum256([]byte(token))
	fx.must(nil, fx.StartSession(fx.ctx(), users.StartSession{Digest: s.Digest, Lifetime: time.Hour, Session: s}))
	return s
}

// ensureInboxLink creates an emergency inbox link for an address unless it has one, and returns its ID.
func (fx *fixture) ensureInboxLink(login mail.Login, address mail.Address) string {
	item := inbox.Item{Address: address, Digest: inbox.DigestOf(string(address))}
	if _, err := fx.InboxLinks().LinkByDigest(item.Digest, fx.Now()); err != nil {
		fx.must(fx.CreateInboxLinks(fx.ctx(), inbox.Create{Login: login, Items: []inbox.Item{item}, Lifetime: time.Hour}, false))
	}
	return inbox.IDOf(item.Digest)
}

var roles = []role{ // restricted roles first, because the others can change ownership
	{name: "his-login", column: "own-login", scope: endpoint.ScopeLogin, account: "jansen"},
	{name: "his-read", column: "own-read", scope: endpoint.ScopeRead, account: "jansen"},
	{name: "his-admin", column: "own-admin", scope: endpoint.ScopeAdmin, account: "jansen"},
	{name: "gone-login", column: "gone", scope: endpoint.ScopeLogin, account: "gone"},
	{name: "gone-read", column: "gone", scope: endpoint.ScopeRead, account: "gone"},
	{name: "gone-admin", column: "gone", scope: endpoint.ScopeAdmin, account: "gone"},
	{name: "session_reader", column: "reader", account: "jansen", principal: "reader/x@jansen.example"},
	{name: "session_inbox", column: "inbox", account: "jansen", principal: "inbox/x@jansen.example"},
	{name: "session_customer", column: "customer", account: "jansen", principal: "account/jansen"},
	{name: "session_partner", column: "partner", principal: "person/acme"},
	{name: "session_partner_for", column: "partner-for", account: "jansen", principal: "person/acme", onBehalf: true},
	{name: "session_operator_views", column: "viewer", account: "jansen", principal: "person/marloes", onBehalf: true},
	{name: "session_support_views", column: "viewer", account: "jansen", principal: "person/sam", onBehalf: true},
	{name: "session_helpdesk", column: "helpdesk", principal: "person/anna"},
	{name: "session_support", column: "support", principal: "person/sam"},
	{name: "login", column: "login", scope: endpoint.ScopeLogin},
	{name: "read", column: "read", scope: endpoint.ScopeRead},
	{name: "admin", column: "admin", scope: endpoint.ScopeAdmin},
	{name: "session_operator", column: "operator", principal: "person/marloes"},
	{name: "socket", column: "admin", scope: endpoint.ScopeAdmin},
}

func (fx *fixture) requestAs(r role, op operation, input string, owner resourceOwner) (int, string) {
	path, body := owner.expand(op.path), strings.ReplaceAll(owner.expand(input), "{role}", r.name)
	if strings.HasPrefix(body, "?") {
		path, body = path+body, ""
	}
	if r.name == "socket" {
		return fx.rawAdmin(op.method, path, body)
	}
	req := httptest.NewRequestWithContext(fx.ctx(), op.method, path, strings.NewReader(body))
	req.RemoteAddr = "127.0.0.1:1234"
	req.Header.Set("Authorization", "Bearer "+r.name)
	if r.principal != "" { // a new session each time, because an earlier request may have ended it
		s := fx.startSession(r.name, r.principal)
		if r.column == "viewer" {
			fx.must(nil, fx.ViewAccount(fx.ctx(), users.ViewAccount{Digest: s.Digest, Login: "jansen"}))
		}
	}
	if r.onBehalf {
		req.Header.Set(wire.ForHeader, r.account)
	}
	rec := httptest.NewRecorder()
	fx.server.tcp.ServeHTTP(rec, req)
	if rec.Code >= 400 && problemCode(rec.Body.String()) == "" {
		fx.t.Errorf("%s %s as %s: the error has no code: %s", op.method, path, r.name, rec.Body)
	}
	return rec.Code, rec.Body.String()
}

// Every operation is tested with every role, against testdata/roles.txt. For account-restricted callers,
// no response or error may contain the other account's data. That account's resources, even corrupt ones, must be
// indistinguishable from missing ones and remain unchanged.
func TestEveryEndpointWithEveryRole(t *testing.T) {
	tier.LongUnderRace(t)
	original, jansen, other := newTwoAccountFixture(t)
	fx := newFixture(t)
	table, operations := readRoleTable(t), original.operations()
	if len(table) != len(operations) {
		t.Errorf("testdata/roles.txt has %d endpoints, and the API %d", len(table), len(operations))
	}
	for _, op := range operations {
		rights := table[op.ID]
		if rights == nil {
			t.Errorf("testdata/roles.txt lacks %s", op.ID)
			continue
		}
		t.Run(op.ID, func(t *testing.T) {
			fx.resetTo(t, original)
			fx.checkAllRoles(op, rights, jansen, other)
		})
		t.Run(op.ID+"/damaged", func(t *testing.T) {
			fx.resetTo(t, original)
			for key := range fx.recordsWith(zebra) {
				if strings.Contains(key, zebra) {
					noError(t, fx.apply(func(txn *spool.Txn) error { return txn.Tx.Set([]byte(key), []byte("no zebra wrote this")) }))
				}
			}
			fx.checkAllRoles(op, rights, jansen, other)
		})
	}
}

// checkAllRoles tests one operation with every role.
func (fx *fixture) checkAllRoles(op operation, rights map[string]access, jansen, other resourceOwner) {
	var lines []string
	for _, r := range roles {
		if r.principal != "" {
			continue
		}
		lines = append(lines, fmt.Sprintf("%s %s %s %s", r.name, r.scope, digest(r.name), r.account))
	}
	if err := fx.setTokens(lines...); err != nil {
		fx.t.Fatal(err)
	}
	inputs := accountRequests[op.ID]
	if len(inputs) == 0 {
		inputs = []string{""}
	}
	before := fx.recordsWith(zebra)
	removed := map[string]bool{} // inputs whose resource an earlier role has deleted
	for _, r := range roles {
		right := rights[r.column]
		mustSucceed := right == allowed && r.account != "" && !op.concernsOnlyCaller()
		for _, input := range inputs {
			code, text := fx.requestAs(r, op, input, jansen)
			wasRemoved := removed[input] && code == 404
			switch {
			case right == partlyAllowed:
			case (code == 403) != (right == refused), mustSucceed && code/100 != 2 && !wasRemoved:
				fx.t.Errorf("%s asks with %q: %d %s", r.name, input, code, text)
			}
			removed[input] = removed[input] || op.method == "DELETE" && code/100 == 2
			if r.isRestricted() && !op.concernsOnlyCaller() {
				fx.checkNoLeak(r, op, input, other, text)
			}
		}
		if r.isRestricted() && !maps.Equal(before, fx.recordsWith(zebra)) {
			fx.t.Errorf("%s has changed what is the other's", r.name)
		}
	}
}

// checkNoLeak fails if a restricted caller learns about the other account, either from ownBody, the response about
// its own resources, or by requesting the other account's.
func (fx *fixture) checkNoLeak(r role, op operation, input string, other resourceOwner, ownBody string) {
	unknown := resourceOwner{"nobody", "nobody.example", mail.NewID(1<<40, 0).String()}
	code, otherBody := fx.requestAs(r, op, input, other)
	if strings.Contains(ownBody+otherBody, zebra) {
		fx.t.Errorf("%s requests %q and sees another account's data: %s\n%s", r.name, input, ownBody, otherBody)
	}
	unknownCode, unknownBody := fx.requestAs(r, op, input, unknown)
	if named := other.expand(op.path+input) != op.path+input; named && (code != unknownCode || strings.ReplaceAll(otherBody, other.id, unknown.id) != unknownBody) {
		fx.t.Errorf("%s requests %q and can distinguish another account's object from a missing one: %d %s\n%d %s", r.name, input, code, otherBody, unknownCode, unknownBody)
	}
	if len(fx.net.dialled) > 0 {
		fx.t.Errorf("%s had the server connect to %s", r.name, fx.net.dialled)
	}
}

// An account token gets the same responses about its account as an unrestricted caller.
func TestAnAccountTokenSeesAllOfItsAccount(t *testing.T) {
	fx, jansen, _ := newTwoAccountFixture(t)
	noError(t, fx.setTokens("his admin "+digest("his")+" Jansen"))
	get := func(path string) (own, all string) {
		path = wire.Prefix + jansen.expand(path)
		_, own = fx.rawRequest(fx.tcp.URL, "GET", path, "", "Authorization", "Bearer his")
		_, all = fx.rawAdmin("GET", path, "")
		return own, all
	}
	for _, path := range []string{"/accounts/{login}", "/domains?account={login}", "/domains/{domain}", "/queues/account/{login}",
		"/messages?account={login}", "/messages?account={login}&state=trash", "/messages/{id}/body", "/logins/{login}", "/delivery/sources"} {
		if own, all := get(path); own != all || !strings.Contains(own, "{") && !strings.Contains(own, "Subject") {
			t.Errorf("%s: the customer gets\n%s\nand everybody else\n%s", path, own, all)
		}
	}
	for _, path := range []string{"/accounts", "/domains", "/queues?empty=true", "/messages", "/messages?state=trash", "/logins"} {
		own, all := get(path)
		var want string
		for line := range strings.Lines(all) {
			if strings.Contains(line, `"account":"jansen"`) || strings.Contains(line, `"login":"jansen"`) {
				want += line
			}
		}
		if own != want || own == "" {
			t.Errorf("%s: the customer gets\n%s\nunrestricted response:\n%s", path, own, all)
		}
	}
	// Outbound queues belong to no account.
	for _, path := range []string{"/queues/out/zebras.example", "/queues/out/nowhere.example", "/messages?queue=out/zebras.example", "/queues/mailbox/zebra"} {
		if own, _ := get(path); !strings.Contains(own, "not found in account jansen") {
			t.Errorf("%s: the customer gets %s", path, own)
		}
	}
	fx.rawRequest(fx.tcp.URL, "POST", wire.Prefix+"/messages/actions", `{"action":"retry","all":true}`, "Authorization", "Bearer his")
	if _, audit := fx.rawAdmin("GET", wire.Prefix+"/audit?limit=1", ""); !strings.Contains(audit, "account=jansen") || strings.Contains(audit, "ALL") {
		t.Errorf("the audit log treats account scope as global scope: %s", audit)
	}
}
