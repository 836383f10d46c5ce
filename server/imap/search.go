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

// Limits of SEARCH.
const (
	maxConcurrentScans = 2   // messages that a node scans concurrently, shared by all sessions
	maxSearchKeys      = 600 // search keys per command
	maxSearchTerms     = 32  // BODY and TEXT keys per command
	searchTimeout      = 2 * time.Minute
	searchChunkBytes   = 16 << 10

	// searchProgressInterval is the interval between progress responses. They keep the client from timing out, and
	// detect a disconnect.
	searchProgressInterval = 5 * time.Second
)

// search holds the state of one SEARCH, SORT or THREAD command.
type search struct {
	*session
	criteria *imap.SearchCriteria
	byUID    bool
	keyCount int
	terms    []searchTerm

	deadline, nextProgress time.Time
	reader                 *mimeparse.Message
	buffer                 []byte

	current      candidate
	cachedHeader mimeparse.Header // valid if current.cached is set
	cachedBytes  int              // size of the header cache entries that the command has used
}

// searchTerm is the string of a BODY or TEXT search key.
type searchTerm struct {
	text        []byte // in lower case
	matchHeader bool   // also search the message header (TEXT)
}

// candidate is the message being tested. Its content is read only as far as the predicates require.
type candidate struct {
	*folders.Entry
	index   int
	message *mailbox.Message
	opened  bool
	cached  bool
	header  mimeparse.Header
	listed  mimeparse.Header // from the summary of a remote message; nil until it is needed
	found   []bool           // one result per search term; nil until the body is read
	err     error
}

// predicate tests the current candidate. The result is meaningless if candidate.err is set.
type predicate func() bool

// Search implements SEARCH, and SORT and THREAD as command.asSearch has converted them.
func (s backend) Search(kind imapserver.NumKind, c *imap.SearchCriteria, o *imap.SearchOptions) (*imap.SearchData, error) {
	q := &search{session: s.session, criteria: c, byUID: kind == imapserver.NumKindUID,
		deadline: time.Now().Add(searchTimeout), nextProgress: time.Now().Add(searchProgressInterval)}
	switch {
	case o.ReturnSave:
		return nil, bad("SAVE is not supported")
	case s.ordering != nil:
		return nil, q.sendOrdered(o)
	}
	var uids imap.UIDSet
	var seqNums imap.SeqSet
	data := &imap.SearchData{}
	err := q.eachMatch(func(number uint32) error {
		if q.byUID {
			uids.AddNum(imap.UID(number))
		} else {
			seqNums.AddNum(number)
		}
		data.Min, data.Max, data.Count = cmp.Or(data.Min, number), number, data.Count+1
		return nil
	})
	if data.All = seqNums; q.byUID {
		data.All = uids
	}
	return data, s.toIMAPError(err)
}

// eachMatch calls found with the UID or sequence number of each matching message, while that is the current candidate.
func (q *search) eachMatch(found func(number uint32) error) (err error) {
	matches := q.compile(q.criteria)
	if q.keyCount > maxSearchKeys || len(q.terms) > maxSearchTerms {
		return no(imap.ResponseCodeLimit, "search too complex: at most %d keys, including at most %d BODY or TEXT keys", maxSearchKeys, maxSearchTerms)
	}
	ranges := q.candidateRanges(q.criteria)
	q.lookahead = lookahead{s: q.session, ranges: ranges, wanted: q.entryFilter(q.criteria)}
	for i, e := range q.entries(ranges, &err) {
		if q.lookahead.current = i; e == nil {
			continue
		}
		q.current = candidate{Entry: e, index: i}
		number := uint32(i + 1)
		if q.byUID {
			number = uint32(e.UID)
		}
		switch hit := q.keepAlive() && matches(); {
		case isUnreadable(q.current.err): // one such message must not fail the search
		case q.current.err != nil:
			return q.current.err
		case hit:
			if err := found(number); err != nil {
				return err
			}
		}
	}
	return err
}

// isUnreadable reports whether err means that a message is damaged or has just been removed.
func isUnreadable(err error) bool {
	return err != nil && (mail.KindOf(err) == mail.NotFound || mail.KindOf(err) == mail.Broken)
}

// candidateRanges returns the slots that can possibly match c. This speeds up searches such as "UID 4711:*", which
// clients send constantly.
func (q *search) candidateRanges(c *imap.SearchCriteria) []slotRange {
	ranges := []slotRange{{0, len(q.view.slots)}}
	if len(c.UID) > 0 {
		ranges, _ = q.view.ranges(c.UID[0])
	} else if len(c.SeqNum) > 0 {
		ranges, _ = q.view.ranges(c.SeqNum[0])
	}
	return ranges
}

// entryFilter returns a function that reports whether a folder entry leaves it possible that its message matches c.
func (q *search) entryFilter(c *imap.SearchCriteria) func(int, *folders.Entry) bool {
	preds := q.entryPredicates(c)
	return func(index int, e *folders.Entry) bool {
		defer func(saved candidate) { q.current = saved }(q.current)
		q.current = candidate{Entry: e, index: index}
		return !slices.ContainsFunc(preds, func(t predicate) bool { return !t() })
	}
}

// compile combines search criteria into one predicate. The tests that read the least data run first.
func (q *search) compile(c *imap.SearchCriteria) predicate {
	preds := q.entryPredicates(c)
	if c.Larger > 0 || c.Smaller > 0 {
		preds = append(preds, func() bool {
			return q.loadMessage() && q.current.message.Size > c.Larger && (c.Smaller == 0 || q.current.message.Size < c.Smaller)
		})
	}
	if !c.SentSince.IsZero() || !c.SentBefore.IsZero() {
		preds = append(preds, func() bool { return inDateRange(dateOf(q.headerWith("date")), c.SentSince, c.SentBefore) })
	}
	for _, h := range c.Header {
		value := strings.ToLower(h.Value)
		preds = append(preds, func() bool { return headerContains(q.headerWith(h.Key), h.Key, value) })
	}
	for i := range c.Not {
		t := q.compile(&c.Not[i])
		preds = append(preds, func() bool { return !t() })
	}
	for i := range c.Or {
		a, b := q.compile(&c.Or[i][0]), q.compile(&c.Or[i][1])
		preds = append(preds, func() bool { return a() || b() })
		q.keyCount-- // only the operands count as keys
	}
	for i, text := range slices.Concat(c.Body, c.Text) {
		n := len(q.terms)
		q.terms = append(q.terms, searchTerm{text: bytes.ToLower([]byte(text)), matchHeader: i >= len(c.Body)})
		preds = append(preds, func() bool { return q.bodyMatches()[n] })
	}
	q.keyCount += len(preds)
	return func() bool { return !slices.ContainsFunc(preds, func(t predicate) bool { return !t() }) }
}

// entryPredicates returns the predicates that need only the folder entry, not the message.
func (q *search) entryPredicates(c *imap.SearchCriteria) (preds []predicate) {
	addSet := func(set imap.NumSet) {
		ranges, _ := q.view.ranges(set)
		preds = append(preds, func() bool {
			i, _ := slices.BinarySearchFunc(ranges, q.current.index, func(r slotRange, index int) int { return r.to - 1 - index })
			return i < len(ranges) && ranges[i].from <= q.current.index
		})
	}
	for _, set := range c.SeqNum {
		addSet(set)
	}
	for _, set := range c.UID {
		addSet(set)
	}
	for i, f := range slices.Concat(c.Flag, c.NotFlag) {
		preds = append(preds, func() bool { return hasFlag(&q.current.FlagSet, f) == (i < len(c.Flag)) })
	}
	if !c.Since.IsZero() || !c.Before.IsZero() {
		preds = append(preds, func() bool { return inDateRange(q.current.Date.Std().UTC(), c.Since, c.Before) })
	}
	return preds
}

// headerContains reports whether a header field with the given name contains text, which must be in lower case. An
// address matches even if it contains comments or white space.
func headerContains(h mimeparse.Header, name, text string) bool {
	has := func(s string) bool { return strings.Contains(strings.ToLower(s), text) }
	return slices.ContainsFunc(h.All(name), func(field string) bool {
		return has(mimeparse.DecodeWords(field)) || strings.Contains(text, "@") && strings.Contains(field, "@") &&
			slices.ContainsFunc(parseAddresses(field), func(a address) bool { return a.host != "" && has(a.mailbox+"@"+a.host) })
	})
}

// inDateRange reports whether the date of t, in its own time zone, is in [since, before). A zero bound is ignored.
func inDateRange(t, since, before time.Time) bool {
	day := time.Date(t.Year(), t.Month(), t.Day(), 0, 0, 0, 0, time.UTC)
	return !t.IsZero() && !day.Before(since) && (before.IsZero() || day.Before(before))
}

// keepAlive sends a progress response if one is due, and reports whether the search may continue. If not,
// q.current.err holds the reason.
func (q *search) keepAlive() bool {
	if now := time.Now(); now.After(q.nextProgress) {
		q.nextProgress = now.Add(searchProgressInterval)
		q.writeLine("* OK still searching")
		q.w.Flush()
	}
	return q.canContinue()
}

// canContinue is like keepAlive but sends nothing to the client.
func (q *search) canContinue() bool {
	if q.current.err = cmp.Or(q.current.err, q.closeErr, q.ctx.Err()); q.current.err == nil && time.Now().After(q.deadline) {
		q.current.err = mail.Fail(mail.Limit, "search timed out; narrow it, for example by date")
	}
	return q.current.err == nil
}

// withScanSlot waits for a scan slot and runs work, unless the search ends first. No slot is held while writing to
// the client.
func (q *search) withScanSlot(work func()) {
	for q.keepAlive() {
		select {
		case q.protocol.scanSlots <- struct{}{}:
			q.holdsScanSlot = true
			defer q.releaseScanSlot()
			work()
			return
		case <-time.After(searchProgressInterval):
		case <-q.ctx.Done():
		}
	}
}

// loadMessage loads the candidate's message record if necessary, and reports whether it succeeded.
func (q *search) loadMessage() bool {
	if q.current.message == nil && q.current.err == nil {
		q.current.message, q.current.err = q.mailbox.Message(q.current.Copy(q.view.folder))
	}
	return q.current.err == nil
}

// readHeaderWith is like headerWith, but reads the message or its summary instead of the cache.
func (q *search) readHeaderWith(name string) mimeparse.Header {
	if q.current.opened || !q.loadMessage() {
		return q.current.header
	}
	r, ok := q.current.message.ListedHeader(name)
	if !ok {
		return q.header()
	}
	if q.current.listed == nil {
		q.current.listed = mimeparse.Open(r, mimeparse.Primary).Header
	}
	return q.current.listed
}

func (q *search) header() mimeparse.Header {
	if !q.current.opened && q.loadMessage() {
		q.withScanSlot(q.open)
	}
	return q.current.header
}

func (q *search) open() {
	r, err := q.openMessage(q.current.message)
	if q.current.opened, q.current.err = true, err; err != nil {
		return
	}
	if q.reader == nil {
		q.reader = mimeparse.Open(r, mimeparse.Primary)
	} else {
		q.reader.Reset(r, mimeparse.Primary)
	}
	q.current.header, q.current.err = q.reader.Header, q.reader.Err()
}

// bodyMatches returns, for each search term, whether the candidate contains it. The message is read once for all
// terms.
func (q *search) bodyMatches() []bool {
	if q.current.found == nil {
		q.header()
		q.current.found = make([]bool, len(q.terms))
		q.withScanSlot(q.scanMessage)
	}
	return q.current.found
}

// scanMessage searches the candidate's headers and text parts. It skips images and other binary content.
func (q *search) scanMessage() {
	for topLevel := true; q.needsMore(); topLevel = false {
		p := q.reader.Next()
		if p == nil {
			break
		}
		for _, f := range p.Header {
			q.matchTerms([]byte(f.Name+": "+mimeparse.DecodeWords(f.Value)), topLevel)
		}
		if q.matchTerms(nil, false); p.Kind == mimeparse.Outside || p.Kind == mimeparse.Leaf && (p.IsText() || strings.HasPrefix(p.Type, "message/")) {
			q.scanText(p)
		}
	}
	q.current.err = cmp.Or(q.current.err, q.reader.Err())
}

// needsMore reports whether any term is still unmatched and the search may continue.
func (q *search) needsMore() bool { return slices.Contains(q.current.found, false) && q.canContinue() }

func (q *search) scanText(p *mimeparse.Part) {
	var r io.Reader = p
	if e, name := charset.Lookup(p.Charset); e != nil && name != "utf-8" && !strings.EqualFold(p.Charset, "us-ascii") {
		r = e.NewDecoder().Reader(p)
	}
	overlap := 0 // a term may span two chunks, and may take more bytes in upper case
	for _, w := range q.terms {
		overlap = max(overlap, utf8.UTFMax*len(w.text))
	}
	if q.buffer == nil {
		q.buffer = make([]byte, 2*overlap+searchChunkBytes)
	}
	for kept := 0; q.needsMore(); kept = copy(q.buffer, q.buffer[len(q.buffer)-overlap:]) {
		n, err := io.ReadFull(r, q.buffer[kept:])
		if q.matchTerms(q.buffer[:kept+n], false); err != nil {
			return
		}
	}
}

// matchTerms records the search terms that occur in text. topLevel means that text is from the message's main
// header, which only TEXT keys match.
func (q *search) matchTerms(text []byte, topLevel bool) {
	text = bytes.ToLower(text)
	for i, w := range q.terms {
		q.current.found[i] = q.current.found[i] || (w.matchHeader || !topLevel) && bytes.Contains(text, w.text)
	}
}
