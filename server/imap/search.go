package imap

import (
	"bytes"
	"cmp"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapserver"
	"golang.org/x/net/html/charset"

	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool/folders"
)

// Bounds of searching.
const (
	maxSearching = 2   // messages that a node reads for it at one time; searches take turns
	maxTests     = 600 // of one search
	maxWords     = 32  // of these, BODY and TEXT
	searchLimit  = 2 * time.Minute
	pieceBytes   = 16 << 10

	// So often the client is told that it goes on. That keeps him waiting, and finds out if he has gone.
	searchSign = 5 * time.Second
)

// search is one SEARCH.
type search struct {
	*session
	tests int
	words []word

	ends, sign time.Time
	reader     *mimeparse.Message
	buffer     []byte

	at candidate
}

// word is a string that is looked for in the body.
type word struct {
	text   []byte // in lower case
	header bool   // or in the header
}

// candidate is the message that is looked at. Of its text no more is read than tests ask for.
type candidate struct {
	*folders.Entry
	index  int
	letter *mailbox.Letter
	opened bool
	header mimeparse.Header
	found  []bool // for each word; nil: the body was not read
	err    error
}

// test is about the candidate. After an error of that its answer means nothing.
type test func() bool

func (s backend) Search(kind imapserver.NumKind, c *imap.SearchCriteria, o *imap.SearchOptions) (*imap.SearchData, error) {
	q := &search{session: s.session, ends: time.Now().Add(searchLimit), sign: time.Now().Add(searchSign)}
	matches := q.all(c)
	switch {
	case o.ReturnSave:
		return nil, bad("SAVE is not supported")
	case q.tests > maxTests || len(q.words) > maxWords:
		return nil, no(imap.ResponseCodeLimit, "search too complex: at most %d keys, including at most %d BODY or TEXT keys", maxTests, maxWords)
	}
	var uids imap.UIDSet
	var numbers imap.SeqSet
	var err error
	data := &imap.SearchData{}
	for i, e := range s.entries(q.among(c), &err) {
		if e == nil {
			continue
		}
		q.at = candidate{Entry: e, index: i}
		hit := q.goOn() && matches()
		switch kind := mail.KindOf(q.at.err); {
		case kind == mail.NotFound || kind == mail.Broken: // one must not hide all others
			continue
		case q.at.err != nil:
			return nil, s.refusal(q.at.err)
		case !hit:
			continue
		}
		if data.Max = uint32(i + 1); kind == imapserver.NumKindUID {
			data.Max = uint32(e.UID)
		}
		uids.AddNum(imap.UID(e.UID))
		numbers.AddNum(uint32(i + 1))
		data.Min, data.Count = cmp.Or(data.Min, data.Max), data.Count+1
	}
	if data.All = numbers; kind == imapserver.NumKindUID {
		data.All = uids
	}
	return data, s.refusal(err)
}

// among are the slots outside of which nothing can match: programs ask for "UID 4711:*" all day.
func (q *search) among(c *imap.SearchCriteria) []run {
	runs := []run{{0, len(q.view.slots)}}
	if len(c.UID) > 0 {
		runs, _ = q.view.runs(c.UID[0])
	} else if len(c.SeqNum) > 0 {
		runs, _ = q.view.runs(c.SeqNum[0])
	}
	return runs
}

// all makes one test of criteria. Those come first that read least.
func (q *search) all(c *imap.SearchCriteria) test {
	tests := q.ofEntry(c)
	if c.Larger > 0 || c.Smaller > 0 {
		tests = append(tests, func() bool {
			return q.find() && q.at.letter.Size > c.Larger && (c.Smaller == 0 || q.at.letter.Size < c.Smaller)
		})
	}
	if !c.SentSince.IsZero() || !c.SentBefore.IsZero() {
		tests = append(tests, func() bool { return between(dateOf(q.header()), c.SentSince, c.SentBefore) })
	}
	for _, h := range c.Header {
		value := strings.ToLower(h.Value)
		tests = append(tests, func() bool { return inField(q.header(), h.Key, value) })
	}
	for i := range c.Not {
		t := q.all(&c.Not[i])
		tests = append(tests, func() bool { return !t() })
	}
	for i := range c.Or {
		a, b := q.all(&c.Or[i][0]), q.all(&c.Or[i][1])
		tests = append(tests, func() bool { return a() || b() })
		q.tests-- // its sides have counted
	}
	for i, text := range slices.Concat(c.Body, c.Text) {
		n := len(q.words)
		q.words = append(q.words, word{text: bytes.ToLower([]byte(text)), header: i >= len(c.Body)})
		tests = append(tests, func() bool { return q.body()[n] })
	}
	q.tests += len(tests)
	return func() bool { return !slices.ContainsFunc(tests, func(t test) bool { return !t() }) }
}

// ofEntry are the tests that need nothing of the message.
func (q *search) ofEntry(c *imap.SearchCriteria) (tests []test) {
	in := func(set imap.NumSet) {
		runs, _ := q.view.runs(set)
		tests = append(tests, func() bool {
			i, _ := slices.BinarySearchFunc(runs, q.at.index, func(r run, index int) int { return r.to - 1 - index })
			return i < len(runs) && runs[i].from <= q.at.index
		})
	}
	for _, set := range c.SeqNum {
		in(set)
	}
	for _, set := range c.UID {
		in(set)
	}
	for i, f := range slices.Concat(c.Flag, c.NotFlag) {
		tests = append(tests, func() bool { return hasFlag(&q.at.FlagSet, f) == (i < len(c.Flag)) })
	}
	if !c.Since.IsZero() || !c.Before.IsZero() {
		tests = append(tests, func() bool { return between(q.at.Date.Std().UTC(), c.Since, c.Before) })
	}
	return tests
}

// inField looks for a text in lower case in the fields of a name. An address is found though comments
// and blanks stand in it.
func inField(h mimeparse.Header, name, text string) bool {
	has := func(s string) bool { return strings.Contains(strings.ToLower(s), text) }
	return slices.ContainsFunc(h.All(name), func(field string) bool {
		return has(mimeparse.DecodeWords(field)) || strings.Contains(text, "@") && strings.Contains(field, "@") &&
			slices.ContainsFunc(addresses(field), func(a imap.Address) bool { return has(a.Addr()) })
	})
}

// between compares the day of a time, in its own zone, with days that may be zero.
func between(t, since, before time.Time) bool {
	day := time.Date(t.Year(), t.Month(), t.Day(), 0, 0, 0, 0, time.UTC)
	return !t.IsZero() && !day.Before(since) && (before.IsZero() || day.Before(before))
}

// goOn reports whether the search may. If not, the candidate has the error.
func (q *search) goOn() bool {
	if now := time.Now(); now.After(q.sign) {
		q.sign = now.Add(searchSign)
		q.say("* OK still searching")
		q.w.Flush()
	}
	return q.inTime()
}

// inTime is goOn without a word to the client.
func (q *search) inTime() bool {
	if q.at.err = cmp.Or(q.at.err, q.over, q.ctx.Err()); q.at.err == nil && time.Now().After(q.ends) {
		q.at.err = mail.Fail(mail.Limit, "search timed out; narrow it, for example by date")
	}
	return q.at.err == nil
}

// inTurn does work when it is the search's turn. No turn is held while a client is waited for.
func (q *search) inTurn(work func()) {
	for q.goOn() {
		select {
		case q.protocol.searching <- struct{}{}:
			defer func() { <-q.protocol.searching }()
			work()
			return
		case <-time.After(searchSign):
		case <-q.ctx.Done():
		}
	}
}

// find reports whether the candidate has its letter.
func (q *search) find() bool {
	if q.at.letter == nil && q.at.err == nil {
		q.at.letter, q.at.err = q.box.Letter(q.at.Copy(q.view.folder))
	}
	return q.at.err == nil
}

func (q *search) header() mimeparse.Header {
	if !q.at.opened && q.find() {
		q.inTurn(q.open)
	}
	return q.at.header
}

func (q *search) open() {
	text, err := q.at.letter.Open()
	if q.at.opened, q.at.err = true, err; err != nil {
		return
	}
	if q.reader == nil {
		q.reader = mimeparse.Open(text, mimeparse.Primary)
	} else {
		q.reader.Reset(text, mimeparse.Primary)
	}
	q.at.header, q.at.err = q.reader.Header, q.reader.Err()
}

// body says which words are found. It reads the message once for all of them.
func (q *search) body() []bool {
	if q.at.found == nil {
		q.header()
		q.at.found = make([]bool, len(q.words))
		q.inTurn(q.read)
	}
	return q.at.found
}

// read looks into headers and texts, but not into pictures and other files.
func (q *search) read() {
	for top := true; q.wanting(); top = false {
		p := q.reader.Next()
		if p == nil {
			break
		}
		for _, f := range p.Header {
			q.look([]byte(f.Name+": "+mimeparse.DecodeWords(f.Value)), top)
		}
		if q.look(nil, false); p.Kind == mimeparse.Outside || p.Kind == mimeparse.Leaf && (p.IsText() || strings.HasPrefix(p.Type, "message/")) {
			q.readText(p)
		}
	}
	q.at.err = cmp.Or(q.at.err, q.reader.Err())
}

// wanting reports whether there is a reason to read on, and time.
func (q *search) wanting() bool { return slices.Contains(q.at.found, false) && q.inTime() }

func (q *search) readText(p *mimeparse.Part) {
	var r io.Reader = p
	if e, name := charset.Lookup(p.Charset); e != nil && name != "utf-8" && !strings.EqualFold(p.Charset, "us-ascii") {
		r = e.NewDecoder().Reader(p)
	}
	overlap := 0 // a word may stand across two pieces, in letters that are longer as capitals
	for _, w := range q.words {
		overlap = max(overlap, utf8.UTFMax*len(w.text))
	}
	if q.buffer == nil {
		q.buffer = make([]byte, 2*overlap+pieceBytes)
	}
	for kept := 0; q.wanting(); kept = copy(q.buffer, q.buffer[len(q.buffer)-overlap:]) {
		n, err := io.ReadFull(r, q.buffer[kept:])
		if q.look(q.buffer[:kept+n], false); err != nil {
			return
		}
	}
}

// look notes the words that are in a text; top: it is of the message's own header.
func (q *search) look(text []byte, top bool) {
	text = bytes.ToLower(text)
	for i, w := range q.words {
		q.at.found[i] = q.at.found[i] || (w.header || !top) && bytes.Contains(text, w.text)
	}
}
