package partial

import (
	"encoding/json"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// credential is a setting that gives access to an account or its mail.
type credential struct {
	kind credentialKind
	name string // of the server or domain, or the forwarded address
}

type credentialKind int

const (
	passwordCredential credentialKind = iota
	totpCredential
	atrnCredential
	serverCredential
	forwardCredential
	dkimCredential
	ldapCredential
)

// changes is what the audit log records about an account since a backup. A credential that has been changed since
// then is not restored, because the change may have revoked it.
type changes struct {
	credentials map[credential]bool
	unknown     bool                  // the log does not reach back to the backup
	blocked     map[relay.Client]bool // for each server whose status has changed, whether it is now relay.Unsafe

	// The account and its domains at each removal. An account that has been restored before has several.
	removals       []directory.Account
	domainRemovals map[mail.Domain][]directory.Domain
}

func (c *changes) has(kind credentialKind, name string) bool {
	return c.unknown || c.credentials[credential{kind, name}]
}

// wasDropped reports whether a setting of the account may have been dropped. kept reports whether the account still
// had it at a removal.
func (c *changes) wasDropped(kept func(directory.Account) bool) bool {
	return c.unknown || slices.ContainsFunc(c.removals, func(a directory.Account) bool { return !kept(a) })
}

// wasDroppedFromDomain is like wasDropped, for a setting of a domain.
func (c *changes) wasDroppedFromDomain(name mail.Domain, kept func(directory.Domain) bool) bool {
	return c.unknown || slices.ContainsFunc(c.domainRemovals[name], func(d directory.Domain) bool { return !kept(d) })
}

// readChanges reads the audit records after a time. domains are those of the account.
func readChanges(dir directory.Reader, login mail.Login, domains map[mail.Domain]bool, since mail.Time) (*changes, error) {
	c := &changes{credentials: map[credential]bool{}, blocked: map[relay.Client]bool{}, domainRemovals: map[mail.Domain][]directory.Domain{}}
	var err error
	for rec := range dir.AuditNewest(0, &err) {
		if c.unknown = rec.At > since && rec.Seq > 1; rec.At <= since {
			break
		}
		domain, isDomain := strings.CutPrefix(rec.Object, "domain/")
		switch {
		case rec.Object == "account/"+string(login):
			c.addAccountRecord(&rec)
		case isDomain && domains[mail.Domain(domain)] && strings.HasPrefix(rec.Action, "dkim ") && rec.Action != "dkim sign":
			c.credentials[credential{dkimCredential, domain}] = true
		case isDomain && domains[mail.Domain(domain)] && (rec.Action == "ldap set" || rec.Action == "ldap remove"):
			c.credentials[credential{ldapCredential, domain}] = true
		case isDomain && domains[mail.Domain(domain)] && (rec.Action == "domain remove" || rec.Action == "domain set"):
			c.addDomainRecord(&rec, login)
		case rec.Action == "password import":
			for name := range strings.SplitSeq(rec.After, "\n") {
				if client, err := relay.ParseClient(name); err == nil && client.Login == login {
					c.credentials[credential{passwordCredential, client.Server}] = true
				}
			}
		}
	}
	if mail.IsUndecodable(err) {
		c.unknown, err = true, nil
	}
	return c, err
}

// addDomainRecord adds an audit record in which the account lost a domain, by its removal or to another account.
func (c *changes) addDomainRecord(rec *directory.AuditRecord, login mail.Login) {
	var before, after directory.Domain
	_ = json.Unmarshal([]byte(rec.After), &after) // empty for a removal
	if json.Unmarshal([]byte(rec.Before), &before) == nil && before.Login == login && after.Login != login {
		c.domainRemovals[before.Name] = append(c.domainRemovals[before.Name], before)
	}
}

// addAccountRecord adds an audit record about the account. Records arrive newest first.
func (c *changes) addAccountRecord(rec *directory.AuditRecord) {
	var attrs struct {
		Server, For string
		From        mail.Address
	}
	_ = json.Unmarshal([]byte(rec.Before+rec.After), &attrs) // the account's own password has no attributes
	switch rec.Action {
	case "password set", "password remove", "password revoke":
		if attrs.For != "" {
			c.credentials[credential{atrnCredential, ""}] = true
		} else {
			c.credentials[credential{passwordCredential, attrs.Server}] = true
		}
	case "factor set", "factor remove": // the password must not return without its second factor
		c.credentials[credential{totpCredential, ""}] = true
		c.credentials[credential{passwordCredential, ""}] = true
	case "relay server remove":
		c.credentials[credential{serverCredential, attrs.Server}] = true
	case "relay server safe", "relay server suspect", "relay server unsafe":
		client, err := relay.ParseClient(attrs.Server)
		if _, newer := c.blocked[client]; err == nil && !newer {
			c.blocked[client] = rec.Action == "relay server unsafe"
		}
	case "forward add", "forward remove":
		if from, err := relay.ParseAddressOrDomain(string(attrs.From)); err == nil {
			c.credentials[credential{forwardCredential, string(relay.NormalizeAddress(from))}] = true
		}
	case "account remove":
		var a directory.Account
		if json.Unmarshal([]byte(rec.Before), &a) == nil {
			c.removals = append(c.removals, a)
		}
	}
}

// hasForward reports whether a forward has been changed. The log names the forward of the mailbox by any of the
// mailbox's addresses, which backup resolves. A user mailbox has no other forward.
func (c *changes) hasForward(from mail.Address, holder *directory.Account, backup directory.Reader) bool {
	if from != "" || c.unknown {
		return c.has(forwardCredential, string(from))
	}
	for changed := range c.credentials {
		if changed.kind != forwardCredential {
			continue
		}
		if d, _ := backup.Domain(mail.Address(changed.name).Domain()); holder.IsMailbox() || d == nil || !d.IsPushed() {
			return true
		}
	}
	return false
}
