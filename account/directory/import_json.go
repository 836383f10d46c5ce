package directory

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// withFilter returns the keys of a record's JSON object, in which the filter settings are one nested object.
func (cs columns) withFilter(filter *map[string]string) columns {
	return append(cs, column{name: "filter", class: basic, field: filter})
}

// jsonValue returns the value to export, or nil to omit the key.
func (c *column) jsonValue() any {
	v := c.value()
	emptyList := v.Kind() == reflect.Slice && v.Len() == 0
	empty := emptyList || v.IsZero()
	switch {
	case c.encode != nil:
		return c.encode()
	case c.class == writeOnly, empty && c.class != basic:
		return nil
	case emptyList:
		return []string{}
	case empty && v.Kind() == reflect.Map:
		return struct{}{}
	}
	return c.field
}

// MarshalJSON encodes the record as an object with the keys in table order.
func (cs columns) MarshalJSON() ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	separator := "{"
	for _, c := range cs {
		if v := c.jsonValue(); v != nil {
			b.WriteString(separator + `"` + c.name + `":`)
			separator = ","
			if err := enc.Encode(v); err != nil {
				return nil, err
			}
		}
	}
	return append(b.Bytes(), '}'), nil
}

// decode sets the fields from a JSON object, which may also have the ignored keys. It returns the non-null keys
// and the null keys, in lower case.
func (cs columns) decode(object []byte, ignored ...string) (present, nulls []string, err error) {
	var values map[string]json.RawMessage
	if err := unmarshalStrict(object, &values); err != nil {
		return nil, nil, explainType("the record", err)
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		name := strings.ToLower(key)
		switch c := cs.find(name); {
		case slices.Contains(ignored, name):
		case c == nil:
			err = fmt.Errorf("json: unknown field %q", key)
		case string(values[key]) == "null":
			nulls = append(nulls, name)
			continue
		case c.decode != nil:
			err = c.decode(values[key])
		default:
			err = unmarshalStrict(values[key], c.field)
		}
		if err != nil {
			return nil, nil, explainType(name, err)
		}
		present = append(present, name)
	}
	return present, nulls, nil
}

// explainType rewrites an error about the type of a JSON value, which names only Go types.
func explainType(subject string, err error) error {
	if typeErr, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("unexpected JSON %s for %s; write it as in an export", typeErr.Value, subject)
	}
	return err
}

// decode parses a domain's JSON object. It returns the keys that are null, and treats them as omitted.
func (r *DomainRecord) decode(object []byte) (nulls []string, err error) {
	r.present, nulls, err = r.columns().withFilter(&r.Filter).decode(object, "version", "created", "changed")
	if r.specifies("kind") {
		r.Domain.Kind = importedKind(string(r.Domain.Kind))
		r.specify("addresses") // an export omits an empty list
	} else if len(r.Domain.Addresses) > 0 {
		r.Domain.Kind = KindMailbox // provisional, so that the addresses validate; the merge sets the real kind
	}
	return nulls, err
}

func (r *DomainRecord) decodeAddressRoutes(value []byte) error {
	var list []struct {
		AddressRoute
		Password string `json:"route_password"`
	}
	err := unmarshalStrict(value, &list)
	for _, item := range list {
		item.Route.Password = item.Password
		r.Domain.AddressRoutes = append(r.Domain.AddressRoutes, item.AddressRoute)
	}
	return err
}

// MarshalJSON encodes the domain as part of its account's record, which implies the owner.
func (r DomainRecord) MarshalJSON() ([]byte, error) {
	r.Domain.Login = ""
	return r.columns().withFilter(&r.Filter).MarshalJSON()
}

func (r *Record) decodeDomains(value []byte) error {
	var count []struct{}                                            // a decoded domain is far larger than its text, so count them first
	if _ = json.Unmarshal(value, &count); len(count) > MaxDomains { // errors are reported below
		return errTooManyDomains
	}
	var objects []json.RawMessage
	err := json.Unmarshal(value, &objects)
	r.Domains = make([]DomainRecord, len(objects))
	for i := 0; i < len(objects) && err == nil; i++ {
		_, err = r.Domains[i].decode(objects[i])
	}
	return err
}

func (r *Record) decodeRelayNetworks(value []byte) (err error) {
	var list []string
	if err = json.Unmarshal(value, &list); err == nil {
		r.Account.RelayNetworks, err = ParseRelayNetworks(list)
	}
	return err
}

func (r *Record) encodeInactive() any {
	text, _ := json.Marshal(r.getInactive()) // escapes <, > and &, as in released exports
	return json.RawMessage(text)
}

func (r *Record) decodeInactive(value []byte) error {
	reason, err := decodeBoolOrString(value)
	if isPlaceholder(reason) { // JSON is machine-generated, so take it literally
		reason = reasonPrefix + reason
	}
	return cmp.Or(err, r.setInactive(reason))
}

func (r *Record) decodeFiltered(value []byte) error {
	s, err := decodeBoolOrString(value)
	if err != nil {
		return err
	}
	if r.Account.Filtered, err = parseYesNo(s); err != nil {
		return fmt.Errorf("filtered: %w", err)
	}
	return nil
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
	return json.Unmarshal(b, (*int64)(q))
}

// decodeBoolOrString returns the trimmed text of a JSON string, a boolean, 0 or 1.
func decodeBoolOrString(value []byte) (s string, err error) {
	switch string(value) {
	case "true", "false", "0", "1":
		return string(value), nil
	}
	err = json.Unmarshal(value, &s)
	return strings.TrimSpace(s), err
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
	var rec Record
	ignored := []string{"version", "created", "changed", "quota_bytes", "used_bytes", "messages", "mailbox_count"} // of "account show"
	present, nulls, err := rec.columns().withFilter(&rec.Filter).decode(line, ignored...)
	if err != nil {
		return Record{}, err
	}
	rec.present = present
	for _, name := range nulls {
		if name != "fallback_route" && name != "relay_networks" && name != "radius_names" { // null clears any other field
			rec.specify(name)
		}
	}
	if rec.specifies(basicColumns...) { // as in an export, which omits empty filter settings and lifetimes
		fillMissingColumns(rec.Filter, extra)
		for i, d := range rec.Domains {
			fillMissingColumns(d.Filter, extra)
			if d.specifies("route", "filter") {
				rec.Domains[i].Lifetimes = d.Lifetimes.fillMissing()
			}
		}
	}
	if rec.isListOutput() {
		rec.ClearMissing()
	}
	return canonicalize(rec)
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
