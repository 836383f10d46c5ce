package directory

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/mail"
)

// Limits on an account's fields.
const (
	MaxInactiveBytes  = 500
	MaxNameBytes      = 300
	MaxReferenceBytes = 100
	MaxNoteBytes      = 4000
	MaxQuota          = int64(1) << 50
)

// CheckAccount validates an account and returns the canonical form in which it is stored and compared. In that form
// the login, the contact's domain, the aliases, the RADIUS names and the route are in lower case, addresses are
// unmapped, and the plan and locale are filled in. An error names the invalid field. Conflicts with other accounts are checked when
// the command is applied.
func CheckAccount(a Account) (Account, error) {
	login, err := mail.ParseLogin(string(a.Login))
	if err != nil {
		return a, mail.InField("login", err)
	}
	a.Login, a.CustomerRoute, a.PartnerRoute = login, false, false // only a RouteSetter sets these flags
	if a.Addresses, err = checkAddresses(a.Addresses); err != nil {
		return a, mail.InField("addresses", err)
	}
	if a.Aliases, err = checkAliases(a.Login, a.Aliases); err != nil {
		return a, mail.InField("aliases", err)
	}
	if a.RADIUSNames, err = checkRADIUSNames(a.RADIUSNames); err != nil {
		return a, mail.InField("radius_names", err)
	}
	if a.Route, err = a.Route.Canonical(); err != nil {
		return a, mail.InField("route", err)
	}
	if a.FallbackRoute, err = a.FallbackRoute.Canonical(); err != nil {
		return a, mail.InField("fallback_route", fmt.Errorf("fallback: %w", err))
	}
	if a.RelayNetworks, err = CheckRelayNetworks(a.RelayNetworks); err != nil {
		return a, mail.InField("relay_networks", err)
	}
	if a.Contact != "" {
		if a.Contact, err = parseMailbox(string(a.Contact)); err != nil {
			return a, mail.FieldErrorf("contact", "%w", err)
		}
	}
	if a.Quota < 0 || a.Quota > MaxQuota {
		return a, mail.InField("quota", fmt.Errorf("quota of %d bytes is not allowed; use 0 for the default, or up to %s", a.Quota, mail.Size(MaxQuota)))
	}
	if a.WhenFull, err = ParseWhenFull(string(a.WhenFull)); err != nil {
		return a, mail.InField("when_full", err)
	}
	if err := checkInactiveReason(a.Inactive); err != nil {
		return a, mail.InField("inactive", err)
	}
	if a.SendAs, err = checkSendAs(a.SendAs); err != nil {
		return a, mail.InField("send_as", err)
	}
	if err := checkUserMailbox(&a); err != nil {
		return a, err
	}
	if err := checkOutageNotice(&a); err != nil {
		return a, mail.InField("outage_notice", err)
	}
	if err := checkDescription(&a); err != nil {
		return a, err
	}
	return checkEnums(a)
}

// checkDescription validates Name, Reference and Note. It trims them as an import does, and ends the note's lines with
// LF, as the staff's form and a file may not.
func checkDescription(a *Account) error {
	a.Note = strings.ReplaceAll(strings.ReplaceAll(a.Note, "\r\n", "\n"), "\r", "\n")
	a.Name, a.Reference, a.Note = trimSpace(a.Name), trimSpace(a.Reference), trimSpace(a.Note)
	return cmp.Or(
		checkText("name", a.Name, MaxNameBytes, ""),
		checkText("reference", a.Reference, MaxReferenceBytes, ""),
		checkText("note", a.Note, MaxNoteBytes, "\n\t"),
	)
}

// checkText validates a field with free text. The error does not quote the text.
func checkText(field, text string, maxBytes int, allowedControls string) error {
	if len(text) > maxBytes {
		return mail.FieldErrorf(field, "the text is too long: %d bytes (limit %d)", len(text), maxBytes)
	}
	if !utf8.ValidString(text) {
		return mail.FieldErrorf(field, "the text is not UTF-8")
	}
	for _, r := range text {
		if unicode.IsControl(r) && !strings.ContainsRune(allowedControls, r) {
			return mail.FieldErrorf(field, "the text has the control character %q; remove it", r)
		}
	}
	return nil
}

// checkEnums validates Plan, Locale and Access, and fills in defaults.
func checkEnums(a Account) (Account, error) {
	switch a.Plan {
	case "":
		a.Plan = PlanFree
	case PlanFree, PlanPaid:
	default:
		return a, fmt.Errorf("plan %q is unknown; use free or paid", a.Plan)
	}
	switch a.Locale {
	case "":
		a.Locale = LocaleEN
	case LocaleEN, LocaleNL:
	default:
		return a, fmt.Errorf("locale %q is unknown; use en or nl", a.Locale)
	}
	switch a.Access {
	case "", AccessDialup, AccessISDN, AccessADSL:
	default:
		return a, fmt.Errorf("access %q is unknown; use dialup, isdn or adsl", a.Access)
	}
	return a, nil
}

func checkAddresses(in []netip.Addr) ([]netip.Addr, error) {
	if len(in) > MaxAddresses {
		return nil, fmt.Errorf("too many fixed addresses: %d (limit %d)", len(in), MaxAddresses)
	}
	var out []netip.Addr
	for _, a := range in {
		a = a.Unmap()
		switch {
		case !a.IsValid() || a.Zone() != "" || a.IsUnspecified() || a.IsMulticast():
			return nil, fmt.Errorf("%q cannot be a fixed address of a customer", a)
		case slices.Contains(out, a):
			return nil, fmt.Errorf("fixed address %s is given twice", a)
		}
		out = append(out, a)
	}
	return out, nil
}

func checkAliases(login mail.Login, in []string) ([]string, error) {
	if len(in) > MaxAliases {
		return nil, fmt.Errorf("too many aliases: %d (limit %d)", len(in), MaxAliases)
	}
	var out []string
	for _, s := range in {
		s = strings.ToLower(s)
		if strings.HasPrefix(s, `"`) {
			return nil, fmt.Errorf("alias %s: write it without quotes; local parts that need them are not supported", s)
		}
		// Add a dummy domain to validate the local part.
		if _, err := parseMailbox(s + "@x"); err != nil {
			return nil, fmt.Errorf("alias %q is not the local part of an address: %w", s, err)
		}
		switch {
		case s == string(login):
			return nil, fmt.Errorf("alias %s is the account's login, which already receives mail", s)
		case slices.Contains(out, s):
			return nil, fmt.Errorf("alias %s is given twice", s)
		}
		out = append(out, s)
	}
	return out, nil
}

func checkInactiveReason(s string) error {
	if len(s) > MaxInactiveBytes {
		return fmt.Errorf("the reason for deactivation is too long: %d bytes (limit %d)", len(s), MaxInactiveBytes)
	}
	// The reason appears in SMTP replies, where a line break would end the reply.
	if !utf8.ValidString(s) || strings.ContainsFunc(s, unicode.IsControl) {
		return fmt.Errorf("the reason for deactivation must be one line of UTF-8 text")
	}
	return nil
}

// CheckDomain validates a domain and returns its canonical form.
func CheckDomain(d Domain) (Domain, error) {
	name, err := mail.ParseDomain(string(d.Name))
	if err != nil {
		return d, mail.InField("domain", err)
	}
	for i := range len(name) {
		if name[i] >= 0x80 {
			return d, mail.InField("domain", fmt.Errorf("domain %q: write international labels in their ASCII form (xn--...)", name))
		}
	}
	d.Name, d.CustomerRoute, d.PartnerRoute = name, false, false // only a RouteSetter sets these flags
	if d.Login, err = mail.ParseLogin(string(d.Login)); err != nil {
		return d, mail.InField("login", fmt.Errorf("domain %s: %w", name, err))
	}
	if d.Route, err = d.Route.Canonical(); err != nil {
		return d, mail.InField("route", fmt.Errorf("domain %s: %w", name, err))
	}
	if d.FallbackRoute, err = d.FallbackRoute.Canonical(); err != nil {
		return d, mail.InField("fallback_route", fmt.Errorf("domain %s: fallback: %w", name, err))
	}
	if d.Kind, err = ParseKind(string(d.Kind)); err != nil {
		return d, mail.InField("kind", fmt.Errorf("domain %s: %w", name, err))
	}
	if d.Addresses, err = checkMailboxAddresses(&d); err != nil {
		return d, mail.InField("addresses", fmt.Errorf("domain %s: %w", name, err))
	}
	if d.AddressRoutes, err = checkAddressRoutes(name, d.AddressRoutes); err != nil {
		return d, mail.InField("address_routes", fmt.Errorf("domain %s: %w", name, err))
	}
	return d, nil
}
