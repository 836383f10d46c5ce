package sending

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// forwardRow is one row of a CSV file of forwards, or the merged rows of one forward.
type forwardRow struct {
	wire.PutForward // To omits the row's own address, and vacation addresses
	line            int
	from            string
	err             error // why the row cannot be imported

	hasKeep     bool // the file determines Keep
	namesItself bool // the address is one of its own destinations, which keeps a copy
	hasVacation bool // a destination is PostfixAdmin's autoresponder
	isInactive  bool
	isAlias     bool // the row is from PostfixAdmin's alias table
}

// isPlainMailbox reports whether the row delivers mail only to its own address.
func (r forwardRow) isPlainMailbox() bool { return r.err == nil && r.namesItself && len(r.To) == 0 }

// address returns the row's address in the form in which addresses are compared.
func (r forwardRow) address() mail.Address { return comparableAddress(r.from) }

// comparableAddress normalizes an address or @domain. It returns invalid text unchanged.
func comparableAddress(text string) mail.Address {
	a, err := relay.ParseAddressOrDomain(normalizeCatchAll(text))
	if err != nil {
		return mail.Address(text)
	}
	return relay.NormalizeAddress(a)
}

const maxForwardRowBytes = 256 << 10

// The indexes of the columns in both schemas.
const (
	fromColumn = iota
	toColumn
	keepColumn
	kindColumn
	activeColumn
)

var (
	forwardSchema = textfile.Schema{
		Names:   []string{"from", "to", "keep", "kind", "active"},
		Similar: map[string]string{"kept": "keep", "keep copy": "keep"},
	}
	// aliasSchema describes PostfixAdmin's alias table.
	aliasSchema = textfile.Schema{Names: []string{"address", "goto", "keep", "kind", "active"}, Similar: forwardSchema.Similar}

	isForwardHeader = textfile.MatchColumns([]string{"from"}, []string{"to"})
	isAliasHeader   = textfile.MatchColumns([]string{"address"}, []string{"goto"})
)

// destinationPattern matches one address in a list. A quoted local part may contain separators.
var destinationPattern = regexp.MustCompile(`(?:"(?:[^"\\]|\\.)*"|[^\s\p{Z},;])+`)

// readForwardRows iterates over a CSV file of forwards. A row that cannot be parsed has its err set. An error is a
// *textfile.Error that ends the iteration.
func readForwardRows(in io.Reader, warn textfile.WarnFunc) iter.Seq2[forwardRow, error] {
	return func(yield func(forwardRow, error) bool) {
		isHeader := func(names []string) bool { return isForwardHeader(names) || isAliasHeader(names) }
		t, err := textfile.NewReader(in, maxForwardRowBytes, isHeader)
		var layout forwardLayout
		if err == nil {
			layout, err = matchForwardColumns(t, warn)
		}
		for err == nil {
			line, cells, readErr := t.Read()
			var row forwardRow
			switch lineErr, ok := errors.AsType[*textfile.Error](readErr); {
			case readErr == nil:
				row = layout.parse(line, cells)
			case ok && !lineErr.Fatal:
				row = forwardRow{line: lineErr.Line, err: lineErr.Err}
			default:
				err = readErr
				continue
			}
			if !yield(row, nil) {
				return
			}
		}
		if !errors.Is(err, io.EOF) {
			yield(forwardRow{}, err)
		}
	}
}

// forwardLayout describes the columns of one file.
type forwardLayout struct {
	columns []int // each column's index in the schema
	isAlias bool  // the schema is aliasSchema
}

func matchForwardColumns(t *textfile.Reader, warn textfile.WarnFunc) (layout forwardLayout, err error) {
	fail := func(format string, args ...any) (forwardLayout, error) {
		return layout, &textfile.Error{Line: t.HeaderLine(), Fatal: true, Err: fmt.Errorf(format, args...)}
	}
	schema := forwardSchema
	switch {
	case isForwardHeader(t.Names()):
		if !slices.Contains(t.Names(), "active") { // a column such as "action" is then ignored, and not taken for a misspelling
			schema.Names = schema.Names[:activeColumn]
		}
	case isAliasHeader(t.Names()):
		schema = aliasSchema
		layout.isAlias = true
	default:
		return fail("expected a header row with the columns from and to, or address and goto")
	}
	for _, name := range []string{"inactive", "enabled", "disabled", "status"} {
		if slices.Contains(t.Names(), name) {
			return fail("column %q may disable forwards, so nothing was imported; remove the disabled rows, and put # before the column's name", name)
		}
	}
	layout.columns, err = t.Match(schema, warn)
	return layout, err
}

func (l forwardLayout) parse(line int, cells []string) forwardRow {
	cell := func(column int) (text string, exists bool) {
		if i := slices.Index(l.columns, column); i >= 0 {
			return cells[i], true
		}
		return "", false
	}
	from, _ := cell(fromColumn)
	kind, _ := cell(kindColumn)
	row := forwardRow{line: line, from: idn.AddressToASCII(from), isAlias: l.isAlias, hasKeep: l.isAlias,
		Kind: strings.ToLower(kind)}
	if text, exists := cell(activeColumn); exists {
		isActive, ok := textfile.ParseBool(text)
		if !ok || text == "" {
			row.err = fmt.Errorf("column active must be 1 or 0, not %q", text)
			return row
		}
		row.isInactive = !isActive
	}
	if text, exists := cell(keepColumn); exists {
		if row.Keep, row.hasKeep = textfile.ParseBool(text); !row.hasKeep {
			row.err = errors.New("column keep must be yes or no")
		}
	}
	destinations, _ := cell(toColumn)
	row.parseDestinations(destinations)
	return row
}

func (r *forwardRow) parseDestinations(list string) {
	own := r.address()
	for _, text := range destinationPattern.FindAllString(list, -1) {
		to := idn.AddressToASCII(text)
		switch normalized := comparableAddress(to); {
		case normalized == own && r.Kind != wire.ForwardGroup:
			r.namesItself = true
		case r.isAlias && isVacationAddress(normalized, own):
			r.hasVacation = true
		default:
			r.To = append(r.To, mail.Address(to))
		}
	}
	if r.err == nil && len(r.To) == 0 && !r.namesItself && !r.hasVacation {
		r.err = errors.New("a forward cannot have 0 destinations; add one, or remove the row")
	}
}

// isVacationAddress reports whether to is the address USER#DOMAIN@VACATION_DOMAIN, which PostfixAdmin adds to the
// alias of a user who is away. The vacation domain is configurable, and starts with "autoreply." by default.
func isVacationAddress(to, own mail.Address) bool {
	local, domain, _ := strings.Cut(string(to), "@")
	isOwn := local == strings.Replace(string(own), "@", "#", 1)
	inDefaultDomain := strings.HasPrefix(domain, "autoreply.")
	isVacation := isOwn || inDefaultDomain
	return isVacation && strings.Contains(local, "#")
}
