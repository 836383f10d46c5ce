package history

import (
	"bytes"
	"cmp"
	"math"
	"net/netip"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Query selects attempts. An attempt must match every field that is set.
type Query struct {
	Login       mail.Login   // the account to search, unless AllAccounts is set
	AllAccounts bool         // search all accounts, and the attempts without an account
	Mailboxes   []mail.Login // the user mailboxes to search besides Login, sorted

	From      Pattern
	To        Pattern      // matches any recipient
	FromOrTo  Pattern      // matches the sender or any recipient
	Domain    mail.Domain  // domain of a recipient, which must also match To
	Since     mail.Time    // 0 means no lower bound
	Until     mail.Time    // 0 means no upper bound
	Verdicts  uint8        // bit mask of 1<<Verdict; 0 matches any verdict, and Tag also the tag of a rescan
	Client    netip.Prefix // an invalid prefix matches any client
	State     State
	Direction Direction

	HeaderFrom FromMatching // extends From and FromOrTo to the From header

	// KeepClient, if not nil, selects attempts by client address before they are decoded. It may be called twice for
	// an attempt.
	KeepClient func(netip.Addr) bool

	MessageID string // see mail.NormalizeMessageID; case is ignored
	Subject   string // part of the subject; case is ignored

	// Filter, if not nil, selects entries and may redact them. An entry must still match afterward, so that a search
	// cannot confirm a hidden address.
	Filter func(*Entry) bool
}

// selects reports whether the query covers the attempts of a login.
func (q *Query) selects(login mail.Login) bool {
	_, isMailbox := slices.BinarySearch(q.Mailboxes, login)
	return q.AllAccounts || login == q.Login || isMailbox
}

// Direction distinguishes mail that an account received from mail that it sent.
type Direction uint8

// The directions that a Query can select.
const (
	AnyDirection Direction = iota
	Inbound
	Outbound
)

// Entry is an attempt with its events and its current state.
type Entry struct {
	Attempt
	AttemptID AttemptID
	At        mail.Time
	State     State
	Events    []Event // oldest first
}

// Reader reads the history. It hides the message content that reasons and replies quote, unless ShowingContent says
// otherwise.
type Reader struct {
	R kv.Reader

	mayRead func(mail.Login) bool // nil if no content is shown
}

// maxScanPerPage limits the attempts scanned for one Page, so that an abandoned search does not go on through the
// whole history.
const maxScanPerPage = 200_000

// Page is one page of search results, newest first.
type Page struct {
	Entries []Entry
	Next    Cursor // where the next page begins
	More    bool   // another page follows, although it may be empty
	Damaged int    // number of damaged records skipped
}

// Cursor identifies the attempt after which a search continues. The zero Cursor starts a search. Login
// distinguishes the accounts that share an AttemptID, and is empty in a search of one login.
type Cursor struct {
	AttemptID AttemptID
	Login     mail.Login
}

// Search returns the page of at most limit matching attempts that follows the cursor.
func (r Reader) Search(q *Query, after Cursor, limit int) (Page, error) {
	s := search{r: r, q: q, limit: limit, domain: string(q.Domain), subject: mail.FoldSubject(q.Subject), events: eventReader{r: r.R}}
	tombstones, err := r.tombstones()
	if err != nil {
		return Page{}, err
	}
	s.tombstones = tombstones
	from := []byte(attemptPrefix)
	if after == (Cursor{}) && q.Until != 0 {
		if from, err = r.searchStart(q.Until); err != nil || from == nil {
			return Page{}, err
		}
	}
	if after != (Cursor{}) {
		if !q.AllAccounts && (len(q.Mailboxes) == 0 || after.Login == "") {
			after.Login = q.Login
		}
		from = append(attemptKey(after.Login, after.AttemptID), 0)
	}
	switch {
	case q.MessageID != "":
		err = s.scanMessageID(from)
	case q.AllAccounts:
		err = s.scanAll(from)
	case len(q.Mailboxes) > 0:
		err = s.scanLogins(from)
	default:
		lower := append(accountKey(q.Login), from[len(attemptPrefix):]...)
		if after != (Cursor{}) {
			lower = append(accountIndexKey(q.Login, after.AttemptID), 0)
		}
		err = s.scanAccount(lower)
	}
	return s.page, cmp.Or(err, s.err)
}

// tombstones returns the recently removed accounts, each with the inverted ID at which it was removed.
func (r Reader) tombstones() (tombstones map[mail.Login]string, err error) {
	for k, v := range r.R.Scan([]byte(tombstonePrefix), kv.PrefixEnd([]byte(tombstonePrefix)), &err) {
		if tombstones == nil {
			tombstones = map[mail.Login]string{}
		}
		tombstones[mail.Login(k[len(tombstonePrefix):])] = string(v)
	}
	return tombstones, err
}

// search holds the state of one call to Reader.Search.
type search struct {
	r          Reader
	q          *Query
	limit      int
	domain     string
	subject    string // Query.Subject, folded
	lowerBuf   []byte // scratch buffer for lowercasing addresses
	tombstones map[mail.Login]string

	events eventReader

	page    Page
	scanned int
	done    bool  // the page is complete
	err     error // the error that ended the page early
}

// scanAll searches the attempts of all accounts, starting at the key from. It uses summaries where they exist.
func (s *search) scanAll(from []byte) (err error) {
	lower := append([]byte(summaryPrefix), from[len(attemptPrefix):min(len(from), idEnd)]...)
	for k, v := range s.r.R.Scan(lower, kv.PrefixEnd([]byte(summaryPrefix)), &err) {
		sum, ok := openSummary(v)
		if !ok {
			continue
		}
		if top := append([]byte(attemptPrefix), sum.newest...); bytes.Compare(from, top) < 0 {
			if err := s.scanRange(from, top, nil); err != nil || s.done {
				return err
			}
			from = top
		}
		ok, err := s.scanSummary(&sum, from)
		if err != nil || s.done {
			return err
		}
		if ok {
			from = kv.PrefixEnd(append([]byte(attemptPrefix), k[len(summaryPrefix):]...))
		}
	}
	if err != nil {
		return err
	}
	return s.scanRange(from, kv.PrefixEnd([]byte(attemptPrefix)), nil)
}

const (
	// minIndexBatch is the number of index records that scanAccount reads first. If one summary covers them all,
	// scanning that is faster. Otherwise the next batch is four times as large, up to maxIndexBatch.
	minIndexBatch = 32
	maxIndexBatch = 4096
)

// scanAccount searches the attempts of one account, starting at the index key lower.
func (s *search) scanAccount(lower []byte) (err error) {
	prefixLen := len(accountKey(s.q.Login))
	upper := kv.PrefixEnd(accountKey(s.q.Login))
	if deletedAt := s.tombstones[s.q.Login]; deletedAt != "" {
		upper = append(accountKey(s.q.Login), deletedAt...)
	}
	batchSize := minIndexBatch
	for more := true; more && !s.done; {
		var cands candidates
		more = false
		for k := range s.r.R.Scan(lower, upper, &err) {
			if id, ok := decodeAttemptID(k[prefixLen:]); ok {
				cands.rest = append(cands.rest, attemptKey(s.q.Login, id)[len(attemptPrefix):])
			} else {
				s.page.Damaged++
			}
			if len(cands.rest) == batchSize {
				lower, more = append(bytes.Clone(k), 0), true
				break
			}
		}
		if err != nil {
			return err
		}
		if more {
			end, err := s.trySummary(cands.rest[:minIndexBatch])
			if err != nil {
				return err
			}
			if end != nil {
				lower, batchSize = kv.PrefixEnd(append(accountKey(s.q.Login), end...)), minIndexBatch
				continue
			}
		}
		if err := s.scanCandidates(&cands); err != nil {
			return err
		}
		batchSize = min(4*batchSize, maxIndexBatch)
	}
	return nil
}

// trySummary searches the summary that covers all of keys, and returns the inverted ID at which it ends. It returns
// nil if there is no such intact summary.
func (s *search) trySummary(keys [][]byte) (end []byte, err error) {
	first, last := keys[0], keys[len(keys)-1]
	for k, v := range s.r.R.Scan(append([]byte(summaryPrefix), first[:idBytes]...), kv.PrefixEnd([]byte(summaryPrefix)), &err) {
		end = bytes.Clone(k[len(summaryPrefix):])
		sum, ok := openSummary(v)
		if !ok || bytes.Compare(sum.newest, first) > 0 || bytes.Compare(end, last[:idBytes]) < 0 {
			return nil, nil
		}
		if ok, err := s.scanSummary(&sum, append([]byte(attemptPrefix), first...)); !ok {
			return nil, err
		}
		return end, nil
	}
	return nil, err
}

// scanSummary filters a summary's attempts, starting at the key from, and examines the full records of possible
// matches. If the summary is damaged, it examines nothing and returns false.
func (s *search) scanSummary(sum *summary, from []byte) (ok bool, err error) {
	if s.stopIfFull() {
		return true, nil
	}
	var cands candidates
	var last []byte
	n, tooOld := 0, false
	for !tooOld {
		key, state, head := sum.next()
		if key == nil {
			break
		}
		if last = key; n == 0 && bytes.Compare(key, from[len(attemptPrefix):]) < 0 {
			continue
		}
		n++
		tooOld = s.isTooOld(head)
		if !tooOld && s.mayMatch(key, state, head) {
			cands.rest = append(cands.rest, key)
		}
	}
	if sum.err != nil {
		return false, nil
	}
	if err := s.scanCandidates(&cands); err != nil || s.done {
		return err == nil, err
	}
	s.scanned += n
	if k, ok := parseKey(append([]byte(attemptPrefix), last...)); ok {
		s.advanceCursor(&k)
		s.page.Next.AttemptID.Seq = math.MaxUint16 // all attempts with this ID have been scanned
	}
	s.done = tooOld
	return true, nil
}

// mayMatch reports whether a summary entry could match the query. An entry without a head can be decided only from
// its full record.
func (s *search) mayMatch(key []byte, state State, head []byte) bool {
	if state != AnyState && !s.mayHaveState(head, state) {
		return false
	}
	if login := key[min(idBytes, len(key)):]; !s.q.AllAccounts && (len(login) <= len(s.q.Login) || string(login[:len(s.q.Login)]) != string(s.q.Login) || login[len(s.q.Login)] != 0) {
		return false
	}
	return len(head) == 0 || s.match(head, attemptFrom(head))
}

// mayHaveState reports whether an encoded attempt, whose own events result in state, may have Query.State.
func (s *search) mayHaveState(v []byte, state State) bool {
	mayFollowCopies := state == StateDelivered && len(v) > 2 && Verdict(v[2]) == Quarantine // see stateOfCopies
	return s.q.State == AnyState || s.q.State == state || mayFollowCopies
}

// scanCandidates examines the records of the candidates until the page is complete.
func (s *search) scanCandidates(cands *candidates) error {
	for cands.next(); len(cands.want) > 0 && !s.done; {
		if err := s.scanRange(bytes.Clone(cands.want), kv.PrefixEnd([]byte(attemptPrefix)), cands); err != nil {
			return err
		}
	}
	return nil
}

// scanRange examines the attempts with keys in [from, to) until the page is complete. If cands is not nil, it
// examines only the candidates, and returns when a new seek is needed or none are left.
func (s *search) scanRange(from, to []byte, cands *candidates) (err error) {
	for k, v := range s.r.R.Scan(from, to, &err) {
		key, ok := parseKey(k)
		switch {
		case !ok:
			s.page.Damaged++
			continue
		case cands != nil:
			matched, reseek := cands.match(k)
			if reseek {
				return err
			}
			if !matched {
				continue
			}
		}
		if s.examine(&key, v); s.done {
			return err
		}
	}
	if cands != nil {
		cands.want = nil // no records remain
	}
	return err
}

// examine adds an attempt to the page if it matches, and advances the cursor.
func (s *search) examine(k *parsedKey, v []byte) {
	if s.stopIfFull() {
		return
	}
	if s.isTooOld(v) {
		s.done = true
		return
	}
	s.scanned++
	s.advanceCursor(k)
	if s.match(v, s.headerFrom(k, v)) && s.matchHeaders(v) && !s.isAccountDeleted(k) {
		s.addMatch(k, v)
	}
}

// stopIfFull ends the page if it has reached the result limit or the scan limit, and reports whether it has ended.
func (s *search) stopIfFull() bool {
	if s.scanned > 0 && (len(s.page.Entries) >= s.limit || s.scanned >= maxScanPerPage) {
		s.done, s.page.More = true, true
	}
	return s.done
}

// advanceCursor makes the next page begin after k.
func (s *search) advanceCursor(k *parsedKey) {
	s.page.Next.AttemptID = k.attempt
	if s.q.AllAccounts || len(s.q.Mailboxes) > 0 {
		s.page.Next.Login = k.login()
	}
}

func (s *search) isAccountDeleted(k *parsedKey) bool {
	if s.tombstones == nil {
		return false
	}
	deletedAt, ok := s.tombstones[k.login()]
	return ok && string(k.base[len(attemptPrefix):idEnd]) >= deletedAt
}

// addMatch adds an otherwise matching attempt to the page if its state and verdict match too.
func (s *search) addMatch(k *parsedKey, v []byte) {
	events, err := s.events.forAttempt(k)
	if err != nil {
		s.err, s.done = err, true
		return
	}
	if verdict := Verdict(v[2]); !s.q.selectsVerdict(verdict) && !isTaggedByRescan(events) { // match has checked the length
		return
	}
	if s.q.State != AnyState {
		if state, exact := peekState(v, events); exact && !s.mayHaveState(v, state) {
			return
		}
	}
	e, err := decodeEntry(k.login(), k.attempt, v, events)
	if err != nil {
		s.page.Damaged++
		return
	}
	s.r.complete(&e)
	if s.q.Filter != nil {
		if !s.q.Filter(&e) {
			return
		}
		if redacted := encodeAttempt(&e.Attempt, e.At); !s.match(redacted, s.headerFrom(k, redacted)) {
			return
		}
	}
	if s.q.State == AnyState || e.State == s.q.State {
		s.page.Entries = append(s.page.Entries, e)
	}
}

// isTooOld reports whether an attempt is so far before Query.Since that no later record in the scan can match.
func (s *search) isTooOld(v []byte) bool {
	if s.q.Since == 0 {
		return false
	}
	at := attemptTime(v)
	return at != 0 && at < s.q.Since-MaxAttemptAge
}
