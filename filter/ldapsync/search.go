package ldapsync

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/go-ldap/ldap/v3"

	"bsmtpd/account/directory"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// Limits of a search.
const (
	pageSize    = 500 // OpenLDAP's default size limit; Active Directory allows 1,000
	maxEntries  = 1_000_000
	maxRequests = 10_000 // pages and attribute ranges

	maxListBytes = 3 << 20 // of all local parts, which must fit in one replicated command
)

// defaultAttributes hold the addresses in Active Directory and in the schemas that other mail systems use.
const defaultAttributes = "mail proxyAddresses mailAlternateAddress mailAlternativeAddress mailPrimaryAddress mailLocalAddress mailAlias " +
	"mailAcceptingGeneralId gosaMailAlternateAddress kopanoAliases zimbraMailAlias"

// addressType matches the prefix of a proxyAddresses value, such as "SMTP:" or "X500:".
var addressType = regexp.MustCompile(`^[A-Za-z0-9]+:`)

// addressFreePartition matches a reference to a partition of Active Directory that has no recipients. Every search from
// the root of a Windows domain returns some.
var addressFreePartition = regexp.MustCompile(`(?i)^ldaps?://[^/]*/(DC=DomainDnsZones|DC=ForestDnsZones|DC=TAPI3Directory|(CN=Schema,)?CN=Configuration),`)

// collector gathers the local parts of one domain from attribute values.
type collector struct {
	domain     *directory.Domain
	localParts bool // the user has named the attributes, so values without a domain are enough for a result
	found      map[string]bool
	size       int  // of the keys of found, in bytes
	matched    bool // some value shows that the directory serves the domain
	elsewhere  int  // addresses in other domains
}

func (c *collector) add(value string) error {
	value = strings.TrimSpace(value)
	if prefix := addressType.FindString(value); prefix != "" {
		if !strings.EqualFold(prefix, "smtp:") && !strings.EqualFold(prefix, "mailto:") {
			return nil
		}
		value = strings.TrimSpace(value[len(prefix):])
	}
	isLocalPart := value != "" && !strings.Contains(value, "@") // usual in alias attributes
	if isLocalPart {
		value += "@" + string(c.domain.Name)
	}
	if strings.HasPrefix(value, "@") {
		value = "*" + value
	}
	a, err := mail.ParseAddress(idn.AddressToASCII(value))
	if err != nil {
		return nil // no sender can use it either
	}
	// A subdomain shares its parent's list.
	if name := a.Domain(); name != c.domain.Name && !(c.domain.Subdomains && strings.HasSuffix(string(name), "."+string(c.domain.Name))) {
		c.elsewhere++
		return nil
	}
	switch local := learned.LocalPart(a); {
	case local == "*":
		return fail(sources.CatchAll, "the directory has a catch-all address for %s, so a list would reject valid mail; remove that address, or use no list", a.Domain())
	case local != "":
		c.matched = c.matched || c.localParts || !isLocalPart
		if !c.found[local] {
			c.found[strings.Clone(local)] = true
			c.size += len(local)
		}
	}
	if c.size > maxListBytes {
		return fail(sources.TooLarge, "the local parts of the addresses in %s exceed %d bytes; narrow the base DN or the filter", c.domain.Name, maxListBytes)
	}
	if len(c.found) > learned.MaxListSize {
		return fail(sources.TooLarge, "the directory has more than %d addresses in %s, which is the limit of a list", learned.MaxListSize, c.domain.Name)
	}
	return nil
}

// search is one pass over a directory.
type search struct {
	collector
	conn              *ldap.Conn
	entries, requests int
}

// fetch returns the sorted local parts of a domain in a directory. It returns either all of them or an error, and
// closes conn. Referrals are never followed.
func fetch(ctx context.Context, conn net.Conn, settings sources.Settings, d *directory.Domain) (locals []string, err error) {
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	limited := &limitedConn{Conn: conn}
	s := search{domain: d, localParts: len(settings.Attributes) > 0, found: map[string]bool{}, conn: ldap.NewConn(limited, !settings.Server.NoTLS)}
	s.conn.Start()
	defer func() {
		if recover() != nil { // the library decodes the server's controls on this goroutine
			locals, err = nil, errNotLDAP
		}
		conn.Close()
		s.conn.Close()
	}()
	switch err := s.run(settings); {
	case err != nil && ctx.Err() != nil:
		return nil, fmt.Errorf("the server did not complete its answer within %s", sources.SyncTimeout)
	case err != nil && problemOf(err) == sources.Unreachable && limited.failure.Load() != nil:
		cause := *limited.failure.Load()
		if problemOf(cause) == sources.TooLarge || cause == errNotLDAP {
			return nil, cause
		}
		return nil, fmt.Errorf("the connection ended before the answer was complete: %w", host.SimplifyError(cause))
	case err != nil:
		return nil, err
	case !s.matched:
		return nil, fail(sources.Empty, "the search found no address in %s (entries: %d, addresses in other domains: %d); check the base DN, the filter and the user's permissions", d.Name, s.entries, s.elsewhere)
	}
	return slices.Sorted(maps.Keys(s.found)), nil
}

func (s *search) run(settings sources.Settings) error {
	if settings.Server.BindDN != "" {
		if err := s.conn.Bind(settings.Server.BindDN, string(settings.Password)); err != nil {
			return describe(err, sources.BadBind, "the server rejected the bind", "check the bind DN and password")
		}
	}
	attributes, filter := settings.Attributes, settings.Filter
	if len(attributes) == 0 {
		attributes = strings.Fields(defaultAttributes)
	}
	if filter == "" {
		filter = "(|(" + strings.Join(attributes, "=*)(") + "=*))"
	}
	paging := ldap.NewControlPaging(pageSize) // RFC 2696
	for {
		page, err := s.request(&ldap.SearchRequest{BaseDN: settings.BaseDN, Scope: ldap.ScopeWholeSubtree, Filter: filter, Attributes: attributes, Controls: []ldap.Control{paging}})
		if err != nil {
			return err
		}
		for _, entry := range page.Entries {
			for _, attribute := range entry.Attributes {
				if err := s.addAttribute(entry.DN, attribute); err != nil {
					return err
				}
			}
		}
		next, _ := ldap.FindControl(page.Controls, ldap.ControlTypePaging).(*ldap.ControlPaging)
		if next == nil && len(paging.Cookie) > 0 {
			return fail(sources.Truncated, "the server stopped paging before the last page; check its log")
		}
		if next == nil || len(next.Cookie) == 0 {
			return nil
		}
		paging.SetCookie(next.Cookie)
	}
}

func (s *search) request(req *ldap.SearchRequest) (*ldap.SearchResult, error) {
	result, err := s.conn.Search(req)
	switch {
	case ldap.IsErrorAnyOf(err, ldap.LDAPResultSizeLimitExceeded, ldap.LDAPResultTimeLimitExceeded, ldap.LDAPResultAdminLimitExceeded):
		return nil, describe(err, sources.Truncated, "the server truncated the result", "raise its limits for this user")
	case ldap.IsErrorWithCode(err, ldap.LDAPResultReferral):
		return nil, fail(sources.BadSearch, "the server refers to another server, and referrals are not followed; check the base DN, or use a global catalog (port 3269)")
	case err != nil:
		return nil, describe(err, sources.BadSearch, "the search failed", "check the base DN and the user's permissions")
	}
	for _, reference := range result.Referrals { // RFC 4511 section 4.5.3
		if !addressFreePartition.MatchString(reference) {
			return nil, fail(sources.BadSearch, "part of the directory is at %.150s, and referrals are not followed; use a global catalog (port 3269), or a base DN without that part", reference)
		}
	}
	s.requests++
	if s.entries += len(result.Entries); s.entries > maxEntries || s.requests > maxRequests {
		return nil, fail(sources.TooLarge, "the result has more than %d entries or %d pages; narrow the base DN or the filter", maxEntries, maxRequests)
	}
	return result, nil
}

// addAttribute collects an attribute's values. Active Directory returns a long attribute in ranges, under a name such
// as "proxyAddresses;range=0-1499". The last range ends in "*".
func (s *search) addAttribute(dn string, attribute *ldap.EntryAttribute) error {
	for {
		for _, value := range attribute.Values {
			if err := s.add(value); err != nil {
				return err
			}
		}
		name, bounds, isRange := strings.Cut(strings.ToLower(attribute.Name), ";range=")
		_, end, _ := strings.Cut(bounds, "-")
		if !isRange || end == "*" {
			return nil
		}
		incomplete := fail(sources.Truncated, "the server did not return all values of %.50s for %.100s; try again", name, dn)
		last, err := strconv.ParseUint(end, 10, 31)
		if err != nil {
			return incomplete
		}
		next := fmt.Sprintf("%s;range=%d-", name, last+1)
		result, err := s.request(&ldap.SearchRequest{BaseDN: dn, Scope: ldap.ScopeBaseObject, Filter: "(objectClass=*)", Attributes: []string{next + "*"}})
		if err != nil {
			return err
		}
		if len(result.Entries) != 1 {
			return incomplete
		}
		attributes := result.Entries[0].Attributes
		i := slices.IndexFunc(attributes, func(a *ldap.EntryAttribute) bool { return strings.HasPrefix(strings.ToLower(a.Name), next) })
		if i < 0 {
			return incomplete
		}
		attribute = attributes[i]
	}
}

// describe turns a result code of the server into a problem. It returns other errors unchanged.
func describe(err error, problem sources.Problem, what, advice string) error {
	e, ok := errors.AsType[*ldap.Error](err)
	if !ok || e.ResultCode >= ldap.ErrorNetwork && e.ResultCode <= ldap.ErrorEmptyPassword {
		return err
	}
	switch e.ResultCode {
	case ldap.LDAPResultBusy, ldap.LDAPResultUnavailable:
		problem, advice = sources.Unreachable, "the sync will be retried"
	case ldap.LDAPResultStrongAuthRequired, ldap.LDAPResultConfidentialityRequired:
		advice = "use TLS"
	}
	reason := strings.TrimSpace(fmt.Sprintf("%d %s", e.ResultCode, ldap.LDAPResultCodeMap[e.ResultCode]))
	if e.Err != nil && e.Err.Error() != "" {
		reason += ": " + strings.Trim(e.Err.Error(), "\x00\n ")
	}
	return fail(problem, "%s (%s); %s", what, reason, advice)
}
