package postfix

import (
	"strings"
)

// ListItem is a domain or network in a parameter such as relay_domains or mynetworks.
type ListItem struct {
	Position
	Pattern  string // normalized; empty for a static table, which matches everything, or an unreadable one
	Excluded bool   // written with a leading !
	Table    *Table // the table of which Pattern is a key, or nil
}

// List is a parameter that lists patterns, files of patterns and tables. The first matching item applies.
type List struct {
	Items      []ListItem
	first      map[string]int // the index in Items of each pattern
	matchesAll int            // the index of the first static table, or -1
}

// List reads a list parameter with the files and tables that it names.
func (c *Config) List(name string) *List {
	r := listReader{c: c, param: name, list: &List{first: map[string]int{}, matchesAll: -1}, read: map[string]bool{}}
	for _, word := range c.Words(name) {
		r.add(word, c.WordPosition(name, word), false)
	}
	return r.list
}

// listReader builds a List.
type listReader struct {
	c     *Config
	param string
	list  *List
	read  map[string]bool // the files and tables already included
}

func (r *listReader) add(word string, at Position, excluded bool) {
	for strings.HasPrefix(word, "!") {
		word, excluded = word[1:], !excluded
	}
	switch {
	case word == "" || r.read[word] || strings.HasSuffix(word, "/"+TakeoverTable):
	case word[0] == '/':
		r.read[word] = true
		r.addFile(r.c.resolve(r.param, word, at), at, excluded)
	case word[0] != '[' && strings.Contains(word, ":") && strings.Trim(word, "0123456789abcdefABCDEF:./") != "":
		r.read[word] = true
		r.addTable(r.c.Table(r.param, word), at, excluded)
	default:
		r.list.append(ListItem{at, Normalize(word), excluded, nil})
	}
}

func (r *listReader) addFile(file string, at Position, excluded bool) {
	lines, err := readLines(r.c.fs, file)
	if err != nil {
		r.c.Problemf(at, r.param, "%s: %v", r.param, adviseCopy(err, file))
		r.list.append(ListItem{at, "", excluded, nil})
	}
	for _, l := range lines {
		if l.parts == nil {
			r.addLine(l.text, Position{file, l.number}, excluded)
		}
		for _, part := range l.parts { // such a file has no continuation lines
			r.addLine(part.Text, Position{file, part.Number}, excluded)
		}
	}
}

func (r *listReader) addLine(text string, at Position, excluded bool) {
	for _, word := range SplitList(text) {
		r.add(word, at, excluded)
	}
}

func (r *listReader) addTable(t *Table, at Position, excluded bool) {
	if t.Static != nil && r.list.matchesAll < 0 {
		r.c.Problemf(at, r.param, "%s: a static table matches everything; in a copy of main.cf, list the entries instead", r.param)
		r.list.matchesAll = len(r.list.Items)
	}
	if t.Static != nil || t.Unreadable {
		r.list.append(ListItem{at, "", excluded, nil})
	}
	for _, e := range t.Entries {
		if !strings.Contains(e.Key, "@") { // the same table often lists addresses too
			r.list.append(ListItem{e.Position, e.Key, excluded, t})
		}
	}
}

func (l *List) append(item ListItem) {
	if i, ok := l.first[item.Pattern]; ok && l.Items[i].Table == item.Table {
		return
	} else if !ok && item.Pattern != "" {
		l.first[item.Pattern] = len(l.Items)
	}
	l.Items = append(l.Items, item)
}

// Match returns the first item that has one of the patterns, or nil if there is none or it is an exclusion.
func (l *List) Match(patterns ...string) *ListItem {
	best := l.matchesAll
	for _, p := range patterns {
		if i, ok := l.first[p]; ok && (best < 0 || i < best) {
			best = i
		}
	}
	if best < 0 || l.Items[best].Excluded {
		return nil
	}
	return &l.Items[best]
}
