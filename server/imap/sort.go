package imap

import (
	"cmp"
	"slices"
	"strings"

	"github.com/emersion/go-imap/v2"
)

// sortValueBytes is the estimated memory for a sortValue without its text, including spare capacity.
const sortValueBytes = 48

// sorter is the ordering of SORT (RFC 5256), with SORT=DISPLAY (RFC 5957) and ESORT (RFC 5267).
type sorter struct {
	criteria []sortCriterion
	extended bool // the command has RETURN options
	numbers  []uint32
}

// sortCriterion is one sort key of a command, with its value for each of sorter.numbers.
type sortCriterion struct {
	name    string
	reverse bool
	read    func(*search) sortValue
	values  []sortValue
}

// sortValue is a message's value for a sort key. Each key uses one of the fields.
type sortValue struct {
	number int64
	text   string
}

// newSorter parses a list of sort criteria without its parentheses.
func newSorter(list string, extended bool) (ordering, error) {
	s, reverse := &sorter{extended: extended}, false
	for name := range strings.SplitSeq(strings.ToUpper(list), " ") {
		if name == "REVERSE" && !reverse {
			reverse = true
			continue
		}
		read := sortKeyReader(name)
		if read == nil {
			return nil, bad("unknown sort key %.40q; use ARRIVAL, CC, DATE, DISPLAYFROM, DISPLAYTO, FROM, SIZE, SUBJECT or TO", name)
		}
		if !slices.ContainsFunc(s.criteria, func(c sortCriterion) bool { return c.name == name }) { // a repeated key has no effect
			s.criteria = append(s.criteria, sortCriterion{name: name, reverse: reverse, read: read})
		}
		reverse = false
	}
	if reverse {
		return nil, bad("REVERSE must be followed by a sort key")
	}
	return s, nil
}

// sortKeyReader returns a function that gets the candidate's value for a sort key, or nil if the key is unknown.
func sortKeyReader(name string) func(*search) sortValue {
	switch field := strings.TrimPrefix(name, "DISPLAY"); name {
	case "ARRIVAL":
		return func(q *search) sortValue { return sortValue{number: q.arrivalDate()} }
	case "DATE":
		return func(q *search) sortValue { return sortValue{number: q.sentDate()} }
	case "SIZE":
		return func(q *search) (v sortValue) {
			if q.loadMessage(); q.current.message != nil {
				v.number = q.current.message.Size
			}
			return v
		}
	case "SUBJECT":
		return func(q *search) (v sortValue) {
			v.text, _ = baseSubject(q.field("subject"))
			return v
		}
	case "FROM", "TO", "CC":
		return func(q *search) sortValue { return sortValue{text: sortText(firstAddress(q.field(field)).mailbox)} }
	case "DISPLAYFROM", "DISPLAYTO":
		return func(q *search) sortValue { return sortValue{text: sortText(firstAddress(q.field(field)).display())} }
	}
	return nil
}

func (s *sorter) add(q *search, number uint32) (bytes int) {
	s.numbers = append(s.numbers, number)
	for i := range s.criteria {
		c := &s.criteria[i]
		v := c.read(q)
		c.values, bytes = append(c.values, v), bytes+sortValueBytes+len(v.text)
	}
	return bytes
}

// sorted returns the message numbers in order. Ties stay in ascending order, even with REVERSE.
func (s *sorter) sorted() []uint32 {
	order := make([]uint32, len(s.numbers))
	for i := range order {
		order[i] = uint32(i)
	}
	slices.SortFunc(order, func(i, j uint32) int {
		for _, c := range s.criteria {
			a, b := &c.values[i], &c.values[j]
			if c.reverse {
				a, b = b, a
			}
			if d := cmp.Or(cmp.Compare(a.number, b.number), strings.Compare(a.text, b.text)); d != 0 {
				return d
			}
		}
		return cmp.Compare(i, j)
	})
	for i, position := range order {
		order[i] = s.numbers[position]
	}
	return order
}

func (s *sorter) encode(out *encoder, c *command, o *imap.SearchOptions) {
	numbers := s.sorted()
	if !s.extended {
		out.raw("* SORT")
		for _, n := range numbers {
			out.printf(" %d", n)
		}
		return
	}
	if out.raw("* ESEARCH (TAG ").string(c.tag).raw(")"); c.verb == "UID SORT" {
		out.raw(" UID")
	}
	if o.ReturnMin && len(numbers) > 0 {
		out.printf(" MIN %d", numbers[0])
	}
	if o.ReturnMax && len(numbers) > 0 {
		out.printf(" MAX %d", numbers[len(numbers)-1])
	}
	if o.ReturnAll && len(numbers) > 0 {
		out.raw(" ALL ").orderedSet(numbers)
	}
	if o.ReturnCount {
		out.printf(" COUNT %d", len(numbers))
	}
}

// orderedSet appends a sequence set that keeps the order of numbers. Only ascending runs become ranges (RFC 5267
// section 3.2).
func (e *encoder) orderedSet(numbers []uint32) {
	for separator := ""; len(numbers) > 0; separator = "," {
		n := 1
		for n < len(numbers) && numbers[n] == numbers[n-1]+1 {
			n++
		}
		if e.raw(separator).printf("%d", numbers[0]); n > 1 {
			e.printf(":%d", numbers[n-1])
		}
		numbers = numbers[n:]
	}
}
