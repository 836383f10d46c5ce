package votes

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"bsmtpd/filter/classifier"
	"bsmtpd/mail"
)

// maxCompared is the number of votes under one index key that are compared with a message, newest first. It bounds the
// time per message however many customers have reported a campaign.
const maxCompared = 1000

// Index holds all votes in memory, and finds them by fingerprint. Sync must not run concurrently with any other method.
// The zero value is an empty index.
type Index struct {
	seq        uint64
	news       uint64
	byCustomer map[mail.Login][]*entry // oldest first
	byKey      map[uint32][]*entry     // by CompactFingerprint.IndexKeys, oldest first; may hold removed entries
	live       int
	removed    int
}

// entry is a vote in an Index.
type entry struct {
	customer, login mail.Login
	fingerprint     classifier.CompactFingerprint
	message         mail.ID
	at              mail.Time
	spam, personal  bool
	removed         bool
}

func (e *entry) isExpired(now mail.Time) bool { return now >= e.at.Add(Lifetime) }

func compareTime(a, b *entry) int { return cmp.Compare(a.at, b.at) }

// Seq returns the Totals.Seq to which x is synchronized.
func (x *Index) Seq() uint64 { return x.seq }

// News returns a number that changes whenever the voters may have begun or ceased to agree on a message. It is 0 until then.
func (x *Index) News() uint64 { return x.news }

// NewsOf returns a number that changes with a customer's votes. It is 0 if they have none.
func (x *Index) NewsOf(customer mail.Login) (sum uint64) {
	for _, e := range x.byCustomer[customer] {
		sum += uint64(e.at)
	}
	return sum
}

// Sync updates x from the state store. It reads only the votes of the customers whose votes have changed.
func (x *Index) Sync(r Reader, now mail.Time, voterOf VoterFunc) error {
	totals, err := r.Totals()
	if err != nil || totals.Seq == x.seq {
		return err
	}
	isInLog := x.seq < totals.Seq && totals.Seq-x.seq < changeLogSize/2 // the log may advance while it is read
	if !isInLog {
		return x.load(r, totals.Seq)
	}
	check := agreementCheck{index: x, now: now, voterOf: voterOf}
	for x.seq < totals.Seq {
		customer, err := r.R.Get(changeKey(x.seq + 1))
		if err != nil {
			return err
		}
		votes, err := r.Votes(mail.Login(customer))
		if err != nil {
			return err
		}
		added, removed := x.replace(mail.Login(customer), votes)
		for _, e := range added {
			x.addKeys(e)
		}
		if check.isFirstChange(added, removed) {
			x.news++
		}
		x.seq++
	}
	if x.removed > x.live {
		x.rebuildKeys()
	}
	return nil
}

// load reads all votes, which are at least as new as seq.
func (x *Index) load(r Reader, seq uint64) (err error) {
	loaded := Index{seq: seq, news: x.news + 1}
	for c := range customerTable.ScanAfter(r.R, "", &err) {
		loaded.replace(c.Customer, c.Votes)
	}
	if err != nil {
		return err
	}
	loaded.rebuildKeys()
	*x = loaded
	return nil
}

// replace makes votes the entries of a customer, and returns the differences. The added entries are not in byKey yet.
func (x *Index) replace(customer mail.Login, votes []Vote) (added, removed []*entry) {
	if x.byCustomer == nil {
		x.byCustomer = map[mail.Login][]*entry{}
		x.byKey = map[uint32][]*entry{}
	}
	old := make(map[entry]*entry, len(x.byCustomer[customer]))
	for _, e := range x.byCustomer[customer] {
		old[*e] = e
		e.removed = true
	}
	var entries []*entry
	for _, v := range votes {
		fingerprint, ok := classifier.ParseCompactFingerprint(v.Fingerprint)
		if !ok {
			continue
		}
		e := &entry{customer: customer, login: v.Login, fingerprint: fingerprint, message: v.Message, at: v.At, spam: v.Spam, personal: v.Personal}
		if unchanged := old[*e]; unchanged != nil {
			e = unchanged
			e.removed = false
		} else {
			added = append(added, e)
		}
		entries = append(entries, e)
	}
	for _, e := range x.byCustomer[customer] {
		if e.removed {
			removed = append(removed, e)
		}
	}
	x.removed += len(removed)
	x.live += len(added) - len(removed)
	x.byCustomer[customer] = entries
	if len(entries) == 0 {
		delete(x.byCustomer, customer)
	}
	return added, removed
}

func (x *Index) addKeys(e *entry) {
	for _, key := range e.fingerprint.IndexKeys() {
		x.byKey[key] = append(x.byKey[key], e)
	}
}

// rebuildKeys fills byKey from byCustomer, which drops the removed entries.
func (x *Index) rebuildKeys() {
	x.byKey = map[uint32][]*entry{}
	x.removed = 0
	for _, e := range x.entries() {
		x.addKeys(e)
	}
}

// entries returns all entries, oldest first.
func (x *Index) entries() []*entry {
	all := make([]*entry, 0, x.live)
	for _, customer := range slices.Sorted(maps.Keys(x.byCustomer)) {
		all = append(all, x.byCustomer[customer]...)
	}
	slices.SortStableFunc(all, compareTime)
	return all
}

// candidates yields the unexpired entries that may be near duplicates of f. It may repeat an entry.
func (x *Index) candidates(f *classifier.CompactFingerprint, now mail.Time) iter.Seq[*entry] {
	return func(yield func(*entry) bool) {
		for _, key := range f.IndexKeys() {
			compared := 0
			for _, e := range slices.Backward(x.byKey[key]) {
				if e.removed {
					continue
				}
				if compared++; compared > maxCompared || e.isExpired(now) {
					break
				}
				if !yield(e) {
					return
				}
			}
		}
	}
}
