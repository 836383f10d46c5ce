package directory

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/netip"
	"strings"
	"unicode/utf8"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/nexthop"
)

// recordJSON is the JSON form of a Record. Empty account fields are written too, because an import leaves omitted
// fields unchanged.
type recordJSON struct {
	Login     mail.Login    `json:"login"`
	Addresses []netip.Addr  `json:"addresses"`
	Plan      Plan          `json:"plan"`
	Quota     quotaJSON     `json:"quota"`
	Contact   mail.Address  `json:"contact"`
	Locale    Locale        `json:"locale"`
	Access    Access        `json:"access"`
	Inactive  boolOrString  `json:"inactive"`
	Route     nexthop.Route `json:"route"`
	Aliases   []string      `json:"aliases"`
	Filtered  boolOrString  `json:"filtered"`
	Domains   []domainJSON  `json:"domains"`

	// These fields are omitted if unset, so that older builds can read the record.
	FallbackRoute  *nexthop.Route `json:"fallback_route,omitempty"`
	RelayNetworks  []string       `json:"relay_networks,omitempty"`
	RADIUSNames    []string       `json:"radius_names,omitempty"`
	RoutePasswords                // never exported
	mailboxJSON
	PasswordHash string `json:"password_hash,omitempty"`

	// If the object has all other fields, as in an export, Filter is also treated as complete.
	Filter map[string]string `json:"filter"`

	// These fields of "bsmtpd account show -o json" are accepted and ignored.
	Version    json.RawMessage `json:"version,omitempty"`
	Created    json.RawMessage `json:"created,omitempty"`
	Changed    json.RawMessage `json:"changed,omitempty"`
	QuotaBytes json.RawMessage `json:"quota_bytes,omitempty"`
	UsedBytes  json.RawMessage `json:"used_bytes,omitempty"`
	Messages   json.RawMessage `json:"messages,omitempty"`
	Mailboxes  json.RawMessage `json:"mailbox_count,omitempty"`
}

// isListOutput reports whether j comes from "bsmtpd account list -o json", which is complete but omits empty
// fields.
func (j *recordJSON) isListOutput() bool { return j.Created != nil && j.Changed != nil }

// domainJSON is the JSON form of a domain, inside a recordJSON or in a domain file.
type domainJSON struct {
	Name  mail.Domain    `json:"domain"`
	Route *nexthop.Route `json:"route"` // nil if not specified

	// Kind and Addresses are omitted for a pushed domain, so that older builds can read it.
	Kind           *DomainKind    `json:"kind,omitempty"`
	Addresses      []string       `json:"addresses,omitempty"`
	RawLifetimes                  // omitted if unset, for the same reason
	Subdomains     *bool          `json:"subdomains,omitempty"`
	FallbackRoute  *nexthop.Route `json:"fallback_route,omitempty"`
	BackupMX       *bool          `json:"backup_mx,omitempty"`
	RoutePasswords                // never exported

	AddressRoutes []addressRouteJSON `json:"address_routes,omitempty"`

	Filter map[string]string `json:"filter"`

	Login   mail.Login      `json:"account,omitempty"` // used only in domain files
	Version json.RawMessage `json:"version,omitempty"` // ignored, as in recordJSON
	Created json.RawMessage `json:"created,omitempty"`
	Changed json.RawMessage `json:"changed,omitempty"`
}

// domain returns the domain that j describes and the fields that j specifies. If the kind is present, the address
// list counts as present too, because an export omits an empty list.
func (j *domainJSON) domain() (Domain, Fields) {
	d := Domain{Name: j.Name, Addresses: j.Addresses}
	if j.Route != nil {
		d.Route = *j.Route
	}
	if j.FallbackRoute != nil {
		d.FallbackRoute = *j.FallbackRoute
	}
	for _, r := range j.AddressRoutes {
		r.Route.Password = r.Password
		d.AddressRoutes = append(d.AddressRoutes, r.AddressRoute)
	}
	d.Subdomains, d.BackupMX = j.Subdomains != nil && *j.Subdomains, j.BackupMX != nil && *j.BackupMX
	if j.Kind != nil {
		d.Kind = importedKind(string(*j.Kind))
	} else if len(j.Addresses) > 0 {
		d.Kind = KindMailbox // provisional, so that the addresses validate; the merge sets the real kind
	}
	return d, fieldRoute.when(j.Route != nil) | fieldKind.when(j.Kind != nil) | fieldAddresses.when(j.Kind != nil || j.Addresses != nil) |
		fieldSubdomains.when(j.Subdomains != nil) | fieldFallback.when(j.FallbackRoute != nil) | fieldBackupMX.when(j.BackupMX != nil) |
		fieldAddressRoutes.when(j.AddressRoutes != nil)
}

// quotaJSON is a quota that decodes from a number of bytes or a string such as "20MiB".
type quotaJSON int64

func (q *quotaJSON) UnmarshalJSON(b []byte) error {
	if len(b) > 0 && b[0] == '"' {
		var s string
		if err := json.Unmarshal(b, &s); err != nil {
			return err
		}
		n, err := mail.ParseQuota(s)
		*q = quotaJSON(n)
		return err
	}
	var n int64
	if err := json.Unmarshal(b, &n); err != nil {
		return err
	}
	*q = quotaJSON(n)
	return nil
}

// boolOrString decodes from a JSON string, a boolean, 0 or 1.
type boolOrString string

func (s *boolOrString) UnmarshalJSON(b []byte) error {
	switch string(b) {
	case "true", "false", "0", "1":
		*s = boolOrString(b)
		return nil
	}
	return json.Unmarshal(b, (*string)(s))
}

// MarshalJSON encodes "true" and "false" as booleans and other values as strings.
func (s boolOrString) MarshalJSON() ([]byte, error) {
	if s == "true" || s == "false" {
		return []byte(s), nil
	}
	return json.Marshal(string(s))
}

// readJSON iterates over the objects in a JSON Lines file. It also accepts an array or a sequence of multiline
// objects, as jq writes them.
func readJSON[T any](r io.Reader, name string, parse func(object []byte) (T, error)) iter.Seq2[T, error] {
	in := bufio.NewReaderSize(textfile.NewDecoder(r), 64<<10)
	for n := 1; ; n++ { // find the first non-space byte, which a valid file has within the buffer
		b, err := in.Peek(n)
		switch {
		case err != nil:
		case strings.ContainsRune(" \t\n", rune(b[n-1])):
			continue
		case b[n-1] == '[', b[n-1] == '{' && isLoneBrace(in, n):
			return readJSONValues(in, name, b[n-1] == '[', parse)
		}
		return readJSONLines(in, name, parse)
	}
}

// isLoneBrace reports whether the line is blank after the first n bytes of in, which end in an opening brace.
func isLoneBrace(in *bufio.Reader, n int) bool {
	for n++; ; n++ {
		b, err := in.Peek(n)
		if err != nil || b[n-1] == '\n' {
			return err == nil
		}
		if b[n-1] != ' ' && b[n-1] != '\t' {
			return false
		}
	}
}

func readJSONLines[T any](r io.Reader, name string, parse func(line []byte) (T, error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		lines := bufio.NewScanner(r)
		lines.Buffer(make([]byte, 0, 64<<10), MaxRecordBytes)
		n := 0
		for lines.Scan() {
			n++
			if len(bytes.TrimSpace(lines.Bytes())) == 0 {
				continue
			}
			rec, err := parse(lines.Bytes())
			if err != nil {
				err = &LineError{File: name, Line: n, Err: err}
			}
			if !yield(withLine(rec, n), err) {
				return
			}
		}
		if err := lines.Err(); err != nil {
			if errors.Is(err, bufio.ErrTooLong) {
				err = &textfile.TooLongError{What: "line", Limit: MaxRecordBytes}
			}
			var zero T
			yield(zero, &LineError{File: name, Line: n + 1, Err: err, Fatal: true})
		}
	}
}

// readJSONValues iterates over the objects in a JSON array or a stream of concatenated values.
func readJSONValues[T any](r io.Reader, name string, isArray bool, parse func(object []byte) (T, error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		lines := &lineCounter{r: r}
		budget := textfile.NewRecordLimiter(lines, MaxRecordBytes)
		dec := json.NewDecoder(budget)
		var zero T
		var err error
		if isArray {
			_, err = dec.Token()
		}
		for err == nil && dec.More() {
			budget.Reset()
			var object json.RawMessage
			if err = dec.Decode(&object); err != nil {
				break
			}
			rec, perr := parse(object)
			if perr != nil {
				perr = &LineError{File: name, Line: lines.lineAt(dec.InputOffset()), Err: perr}
			}
			if !yield(withLine(rec, lines.lineAt(dec.InputOffset())), perr) {
				return
			}
		}
		if err == nil && isArray {
			_, err = dec.Token()
		}
		if err != nil {
			offset := dec.InputOffset()
			if syntaxErr := new(json.SyntaxError); errors.As(err, &syntaxErr) {
				offset = max(offset, syntaxErr.Offset)
			}
			yield(zero, &LineError{File: name, Line: lines.lineAt(offset), Err: err, Fatal: true})
		}
	}
}

// lineCounter is a reader that maps byte offsets to line numbers. It keeps only the line ends that lineAt has not
// yet passed.
type lineCounter struct {
	r           io.Reader
	offset      int64
	lineEnds    []int64
	linesPassed int
}

func (l *lineCounter) Read(p []byte) (int, error) {
	n, err := l.r.Read(p)
	for i, c := range p[:n] {
		if c == '\n' {
			l.lineEnds = append(l.lineEnds, l.offset+int64(i))
		}
	}
	l.offset += int64(n)
	return n, err
}

// lineAt returns the line number at offset. Offsets must not decrease between calls.
func (l *lineCounter) lineAt(offset int64) int {
	for len(l.lineEnds) > 0 && l.lineEnds[0] < offset {
		l.lineEnds = l.lineEnds[1:]
		l.linesPassed++
	}
	return l.linesPassed + 1
}

// parseJSON parses one account. extra lists the possible keys of its filter object.
func parseJSON(line []byte, extra []string) (Record, error) {
	if len(line) > MaxDomains { // a decoded domain is far larger than its text, so count them first
		var count struct{ Domains []struct{} }
		if _ = json.Unmarshal(line, &count); len(count.Domains) > MaxDomains { // unmarshalStrict reports errors
			return Record{}, errTooManyDomains
		}
	}
	var j recordJSON
	if err := unmarshalStrict(line, &j); err != nil {
		return Record{}, err
	}
	rec := Record{Account: Account{Login: trimSpace(j.Login), Addresses: j.Addresses, Plan: normalizeEnum(j.Plan), Quota: int64(j.Quota), Contact: trimSpace(j.Contact),
		Locale: normalizeEnum(j.Locale), Access: normalizeEnum(j.Access), Route: j.Route, Aliases: j.Aliases, RADIUSNames: j.RADIUSNames},
		Filter: j.Filter, Passwords: j.RoutePasswords, PasswordHash: j.PasswordHash}
	j.mailboxJSON.copyTo(&rec.Account)
	if reason := string(trimSpace(j.Inactive)); reason != "" && isPlaceholder(reason) { // JSON is machine-generated, so take it literally
		rec.Account.Inactive = reason
	} else if err := setInactive(&rec, reason); err != nil {
		return Record{}, err
	}
	if err := setFiltered(&rec, string(trimSpace(j.Filtered))); err != nil {
		return Record{}, fmt.Errorf("filtered: %w", err)
	}
	if j.FallbackRoute != nil {
		rec.Account.FallbackRoute = *j.FallbackRoute
	}
	var err error
	if rec.Account.RelayNetworks, err = ParseRelayNetworks(j.RelayNetworks); err != nil {
		return Record{}, err
	}
	rec.Fields = presentFields(line, columnNames())
	rec.optionalFields = routingFallback.when(j.FallbackRoute != nil) | routingNetworks.when(j.RelayNetworks != nil) | routingRADIUSNames.when(j.RADIUSNames != nil) |
		presentFields(line, namesOf(mailboxColumns()))*optionalSendAs
	for _, d := range j.Domains {
		rec.addDomain(d.domain())
		if rec.Fields == AllFields() && d.Route != nil && d.Filter != nil { // a complete record, as in an export
			d.RawLifetimes = d.RawLifetimes.fillMissing()
		}
		name, _ := mail.ParseDomain(idn.ToASCII(string(d.Name))) // canonicalize reports an invalid name
		if d.RawLifetimes != (RawLifetimes{}) {
			setForDomain(&rec.Lifetimes, name, d.RawLifetimes)
		}
		if d.Filter != nil {
			setForDomain(&rec.DomainFilters, name, d.Filter)
		}
		if d.RoutePasswords != (RoutePasswords{}) {
			setForDomain(&rec.DomainPasswords, name, d.RoutePasswords)
		}
	}
	if rec.Fields == AllFields() {
		fillMissingColumns(rec.Filter, extra)
		for _, values := range rec.DomainFilters { //deterministic: each is on its own
			fillMissingColumns(values, extra)
		}
	}
	if j.isListOutput() {
		rec.Fields = AllFields()
	}
	return canonicalize(rec)
}

// setForDomain sets an entry of a map that may still be nil.
func setForDomain[T any](m *map[mail.Domain]T, name mail.Domain, value T) {
	if *m == nil {
		*m = map[mail.Domain]T{}
	}
	(*m)[name] = value
}

// fillMissingColumns sets each of names that values lacks to "". It leaves a nil map unchanged, because that means
// the file has no filter settings.
func fillMissingColumns(values map[string]string, names []string) {
	for _, name := range names {
		if _, present := values[name]; values != nil && !present {
			values[name] = ""
		}
	}
}

func trimSpace[S ~string](s S) S { return S(strings.TrimSpace(string(s))) }

// normalizeEnum trims an enumeration value and converts it to lower case.
func normalizeEnum[S ~string](s S) S { return trimSpace(S(strings.ToLower(string(s)))) }

// presentFields returns the set of known names that occur as keys in a JSON object.
func presentFields(object []byte, known []string) (fields Fields) {
	var given map[string]json.RawMessage
	if json.Unmarshal(object, &given) != nil {
		return 0 // unreachable: the caller has already decoded the object
	}
	for i, name := range known {
		for key := range given { //deterministic: the result is a set
			if strings.EqualFold(key, name) { // case-insensitive, like encoding/json
				fields |= 1 << i
			}
		}
	}
	return fields
}

func toRecordJSON(rec Record) recordJSON {
	a := rec.Account
	j := recordJSON{Login: a.Login, Addresses: a.Addresses, Plan: a.Plan, Quota: quotaJSON(a.Quota), Contact: a.Contact, Locale: a.Locale,
		Access: a.Access, Inactive: boolOrString(formatReason(a.Inactive)), Route: a.Route, Aliases: a.Aliases, Filtered: "false", Domains: []domainJSON{}, Filter: rec.Filter}
	j.mailboxJSON, j.PasswordHash = toMailboxJSON(&a), rec.PasswordHash
	j.RelayNetworks, j.RADIUSNames = FormatRelayNetworks(a.RelayNetworks), a.RADIUSNames
	if a.FallbackRoute != (nexthop.Route{}) {
		j.FallbackRoute = &a.FallbackRoute
	}
	if a.Filtered {
		j.Filtered = "true"
	}
	if j.Addresses == nil {
		j.Addresses = []netip.Addr{}
	}
	if j.Aliases == nil {
		j.Aliases = []string{}
	}
	if j.Filter == nil {
		j.Filter = map[string]string{}
	}
	for _, d := range rec.Domains {
		dj := domainJSON{Name: d.Name, Route: &d.Route, Filter: rec.DomainFilters[d.Name], RawLifetimes: rec.Lifetimes[d.Name]}
		if !d.IsPushed() {
			dj.Kind, dj.Addresses = &d.Kind, d.Addresses
		}
		if d.Subdomains {
			dj.Subdomains = &d.Subdomains
		}
		if d.BackupMX {
			dj.BackupMX = &d.BackupMX
		}
		if d.FallbackRoute != (nexthop.Route{}) {
			dj.FallbackRoute = &d.FallbackRoute
		}
		for _, r := range d.AddressRoutes {
			dj.AddressRoutes = append(dj.AddressRoutes, addressRouteJSON{AddressRoute: r})
		}
		if dj.Filter == nil {
			dj.Filter = map[string]string{}
		}
		j.Domains = append(j.Domains, dj)
	}
	return j
}

// unmarshalStrict decodes exactly one JSON value and rejects unknown fields.
func unmarshalStrict(data []byte, v any) error {
	if !utf8.Valid(data) {
		return errors.New("not UTF-8 text; save the file as UTF-8, or convert it with iconv")
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	if err := dec.Decode(v); err != nil {
		return err
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return errors.New("unexpected data after the JSON object")
	}
	return nil
}
