package findings

import (
	"bytes"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Rules are the provider's settings that rows are read by.
type Rules struct {
	Again  time.Duration // between the two tries
	Remind time.Duration // between a letter and its reminder; 0: there is none
	Grace  time.Duration // for which a new domain gets no letter
	Most   int           // letters with news in a day; 0: by the number of domains
}

// Watch is what is known of a domain about which there is something to say. Most have no row.
//
// What a look finds is a doubt at first. When a later look finds the same it is what is so, and when that is
// not what the customer was told, he is owed a letter. That holds for "all is right again" as well.
type Watch struct {
	Login   mail.Login  `cbor:"1,keyasint"`
	Domain  mail.Domain `cbor:"2,keyasint"`
	Written mail.Time   `cbor:"3,keyasint,omitempty"` // grows with each change: it is the row's version
	Added   mail.Time   `cbor:"4,keyasint,omitempty"` // when the domain came here

	Wrong Findings  `cbor:"5,keyasint,omitempty"` // what two tries have found
	Since mail.Time `cbor:"6,keyasint,omitempty"` // the first of them

	Doubt   Findings  `cbor:"7,keyasint,omitempty"` // what one try has found in its place; that may be nothing
	Doubted mail.Time `cbor:"8,keyasint,omitempty"` // when; 0: there is no doubt

	Unknown Findings  `cbor:"9,keyasint,omitempty"`  // of these the last look could say nothing
	Silent  mail.Time `cbor:"10,keyasint,omitempty"` // since when there are such
	Retried bool      `cbor:"11,keyasint,omitempty"` // and they were asked for a second time

	Told     Findings  `cbor:"12,keyasint,omitempty"` // what the last letter called wrong
	ToldAt   mail.Time `cbor:"13,keyasint,omitempty"`
	Reminded bool      `cbor:"14,keyasint,omitempty"`

	Removed mail.Time `cbor:"15,keyasint,omitempty"` // the domain is the account's no more; the row waits for the letter
	Pushed  bool      `cbor:"16,keyasint,omitempty"` // its mail went by the account's route until then
}

// Empty reports that there is nothing to keep.
func (w *Watch) Empty() bool {
	return len(w.Wrong)+len(w.Unknown)+len(w.Told) == 0 && w.Doubted == 0 && w.Removed == 0
}

// Equal reports that writing one in the place of the other changes nothing.
func (w *Watch) Equal(o *Watch) bool {
	return w.Empty() && o.Empty() || bytes.Equal(kv.Encode(w), kv.Encode(o))
}

// State is a domain in one word.
type State string

// The states.
const (
	StateRight   State = "right"
	StateDoubted State = "doubted" // one try has found a fault
	StateWrong   State = "wrong"
	StateUnknown State = "unknown"
	StateRemoved State = "removed"
)

// State says it, and since when.
func (w *Watch) State() (State, mail.Time) {
	switch {
	case w.Removed != 0:
		return StateRemoved, w.Removed
	case len(w.Wrong) > 0:
		return StateWrong, w.Since
	case len(w.Doubt) > 0:
		return StateDoubted, w.Doubted
	case len(w.Unknown) > 0:
		return StateUnknown, w.Silent
	}
	return StateRight, w.Since
}

// After is the row after a look, which has a finding for each record that is watched. Where it could say
// nothing, what was known holds on. What is watched no more is forgotten, and nobody hears of that.
func (w Watch) After(look Findings, now mail.Time, r Rules) Watch {
	if !look.Gone() {
		w.Wrong, w.Told = w.Wrong.only(look.about), w.Told.only(look.about)
	}
	var seen Findings
	for _, f := range look {
		if f.Verdict.Wrong() {
			seen = append(seen, f)
		} else if f.Verdict.Unknown() {
			seen = append(seen, w.Wrong.only(f.About)...)
		}
	}
	switch {
	case seen.same(w.Wrong):
		w.Wrong, w.Doubt, w.Doubted = seen, nil, 0
	case w.Doubted == 0 || !seen.same(w.Doubt):
		w.Doubt, w.Doubted = seen, now
	case now.Sub(w.Doubted) >= r.Again:
		w.Wrong, w.Since, w.Doubt, w.Doubted = seen, w.Doubted, nil, 0
	}
	switch w.Unknown = look.only(func(f Finding) bool { return f.Verdict.Unknown() }); {
	case len(w.Unknown) == 0:
		w.Silent, w.Retried = 0, false
	case w.Silent == 0:
		w.Silent = now
	case now.Sub(w.Silent) >= r.Again:
		w.Retried = true
	}
	return w
}

// Heard is the row of a customer who has had a letter about a fault from elsewhere. That letter has said
// that it comes once, so there is no reminder of it.
func (w Watch) Heard(f Finding, at mail.Time) Watch {
	if len(w.Told) == 0 {
		w.ToldAt, w.Reminded = at, true
	}
	if len(w.Wrong) == 0 {
		w.Since = at
	}
	w.Wrong, w.Told = w.Wrong.with(f), w.Told.with(f)
	return w
}

// Letter is a kind of letter.
type Letter string

// The letters. Only those with news can be many at once, for the others follow one of them.
const (
	NoLetter Letter = ""
	Change   Letter = "change" // news: something is wrong, or wrong in another way
	Reminder Letter = "reminder"
	Mended   Letter = "mended"  // all is right again
	Removal  Letter = "removal" // news: the domain was taken from the account
)

// removalWait is for who has removed the wrong domain, and adds it again at once.
const removalWait = 5 * time.Minute

// news says from when on a letter with news is owed, or will be if the second try agrees; 0: none is.
func (w *Watch) news(r Rules) mail.Time {
	faults, since := w.Wrong, w.Since
	if w.Doubted != 0 {
		faults, since = w.Doubt, w.Doubted
	}
	switch {
	case w.Removed != 0 && w.Removed < w.Added.Add(r.Grace): // a typing error, or an import that is undone
		return 0
	case w.Removed != 0:
		return w.Removed
	case len(faults) == 0 || faults.same(w.Told):
		return 0
	}
	return max(since, w.Added.Add(r.Grace))
}

// owes is the letter that is owed now, if nothing holds it.
func (w *Watch) owes(now mail.Time, r Rules) Letter {
	switch news := w.news(r); {
	case w.Removed != 0 && now.Sub(w.Removed) >= min(r.Again, removalWait):
		return Removal
	case w.Removed != 0, w.Doubted != 0:
	case len(w.Wrong) == 0 && len(w.Told) > 0:
		return Mended
	case len(w.Wrong.only(w.Unknown.about)) == len(w.Wrong): // nobody has seen just now that it is still so
	case news != 0 && news <= now:
		return Change
	case news == 0 && !w.Reminded && r.Remind > 0 && now.Sub(w.ToldAt) >= r.Remind:
		return Reminder
	}
	return NoLetter
}

// awaitsTry reports that it is time for the second try.
func (w *Watch) awaitsTry(now mail.Time, r Rules) bool {
	return w.Doubted != 0 && now.Sub(w.Doubted) >= r.Again || w.Silent != 0 && !w.Retried && now.Sub(w.Silent) >= r.Again
}

// Sent is the row after a letter.
func (w Watch) Sent(l Letter, now mail.Time) Watch {
	switch l {
	case Reminder:
		w.Reminded = true
	case Change, Mended:
		w.Told, w.ToldAt, w.Reminded = slices.Clone(w.Wrong), now, false
		for i := range w.Told {
			w.Told[i].Wanted = nil
		}
	case Removal:
		w.Removed = 0
	}
	return w
}

// Repaired is what the last letter called wrong, and is right now.
func (w *Watch) Repaired() Findings {
	return w.Told.only(func(f Finding) bool { return !w.Wrong.Gone() && !w.Wrong.about(f) })
}

// Notice is what a letter is written from.
type Notice struct {
	Letter Letter
	Watch  Watch   // before the letter
	MX     Finding // of a Removal: where the domain's mail goes now
}
