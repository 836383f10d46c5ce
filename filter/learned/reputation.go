package learned

import (
	"encoding/binary"
	"hash/fnv"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The reputation of a sender domain is made of one Opinion for each account that recently received its mail. An
// account's weight is limited, so that neither a flood of mail nor one customer's training decides it for everybody.

// Limits on a Reputation. Weights are in thousandths of a message.
const (
	MaxReputations = 500_000 // domains

	maxOpinions     = 16 // a further account replaces the one that was updated longest ago
	maxVotesPerDay  = 5  // automatic votes of each kind per account
	voteWeight      = 1000
	maxWeight       = 10 * voteWeight // of an account's ham, its spam and its training
	dailyDecay      = 64              // weights lose 1/64 a day, and thus halve in 44 days
	reputationDays  = 180             // an Opinion expires after this many days without a vote
	minOpinions     = 3               // accounts that must agree before their votes affect another account
	establishedDays = 20              // days with wanted mail after which a good reputation counts fully

	// A domain is bad above this share of spam, and good below the other. In between it is neutral.
	badShare, goodShare = 0.6, 0.2
)

// VoteKind is what a Vote says about a message. The values are stored and must not change.
type VoteKind uint8

// The kinds of vote.
const (
	SeenHam     VoteKind = 1 // the content was clearly wanted
	SeenSpam    VoteKind = 2 // the content was clearly spam
	TrainedHam  VoteKind = 3
	TrainedSpam VoteKind = 4
	UndoHam     VoteKind = 5
	UndoSpam    VoteKind = 6
)

// Vote is the judgment of one authenticated message by an account or, if Login is empty, by the provider.
type Vote struct {
	Domain mail.Domain `cbor:"1,keyasint"` // the author's organizational domain
	Login  mail.Login  `cbor:"2,keyasint,omitempty"`
	Kind   VoteKind    `cbor:"3,keyasint"`
	// Created is when the account was created. A later account with the same login does not inherit the vote.
	Created mail.Time `cbor:"4,keyasint,omitempty"`
}

// Reputation holds what accounts have received from one sender domain.
type Reputation struct {
	Opinions   []Opinion `cbor:"1,keyasint"`           // the most recently updated is last
	HamDays    uint16    `cbor:"2,keyasint,omitempty"` // days with wanted mail, up to establishedDays
	LastHamDay uint16    `cbor:"3,keyasint,omitempty"`
}

// Opinion holds the votes of one account.
type Opinion struct {
	Account   uint32 `cbor:"1,keyasint"` // see accountHash
	Day       uint16 `cbor:"2,keyasint"` // of the last vote; the other fields are as of that day
	Ham       int32  `cbor:"3,keyasint,omitempty"`
	Spam      int32  `cbor:"4,keyasint,omitempty"`
	Trained   int32  `cbor:"5,keyasint,omitempty"` // the last training: positive for spam, negative for ham
	HamVotes  uint8  `cbor:"6,keyasint,omitempty"`
	SpamVotes uint8  `cbor:"7,keyasint,omitempty"`
}

// accountHash identifies an account by its login and creation time.
func accountHash(login mail.Login, created mail.Time) uint32 {
	h := fnv.New32a()
	h.Write(binary.BigEndian.AppendUint64([]byte(login), uint64(created)))
	return h.Sum32()
}

// on returns o as of a later day.
func (o Opinion) on(today uint16) Opinion {
	if int(today) >= int(o.Day)+reputationDays {
		return Opinion{Account: o.Account, Day: today}
	}
	for ; o.Day < today; o.Day++ {
		o.Ham -= o.Ham / dailyDecay
		o.Spam -= o.Spam / dailyDecay
		o.Trained -= o.Trained / dailyDecay
		o.HamVotes, o.SpamVotes = 0, 0
	}
	return o
}

// add applies a vote and reports whether it counted.
func (o *Opinion) add(kind VoteKind) bool {
	switch {
	case kind == SeenHam && o.HamVotes < maxVotesPerDay:
		o.Ham, o.HamVotes = min(o.Ham+voteWeight, maxWeight), o.HamVotes+1
	case kind == SeenSpam && o.SpamVotes < maxVotesPerDay:
		o.Spam, o.SpamVotes = min(o.Spam+voteWeight, maxWeight), o.SpamVotes+1
	case kind == TrainedHam:
		o.Trained = -maxWeight
	case kind == TrainedSpam:
		o.Trained = maxWeight
	case kind == UndoHam && o.Trained < 0, kind == UndoSpam && o.Trained > 0:
		o.Trained = 0
	default:
		return false
	}
	return true
}

// weights returns the account's evidence for ham and for spam. Training as ham also cancels automatic spam votes,
// because it says that they were false positives.
func (o Opinion) weights() (ham, spam int32) {
	if o.Trained < 0 {
		return min(o.Ham-o.Trained, maxWeight), max(o.Spam+o.Trained, 0)
	}
	return o.Ham, min(o.Spam+o.Trained, maxWeight)
}

// With returns r after a vote, and whether the vote counted.
func (r Reputation) With(v Vote, now mail.Time) (Reputation, bool) {
	if r.isExpired(now) {
		r = Reputation{}
	}
	today := uint16(dayOf(now))
	own := Opinion{Account: accountHash(v.Login, v.Created), Day: today}
	others := make([]Opinion, 0, len(r.Opinions)+1)
	for _, o := range r.Opinions {
		if o.Account == own.Account {
			own = o.on(today)
		} else {
			others = append(others, o)
		}
	}
	if !own.add(v.Kind) {
		return r, false
	}
	r.Opinions = append(others[max(0, len(others)+1-maxOpinions):], own)
	if v.Kind == SeenHam && r.LastHamDay != today {
		r.HamDays, r.LastHamDay = min(r.HamDays+1, establishedDays), today
	}
	return r, true
}

// For returns the reputation as it applies to the mail of an account, which was created at the given time: from -1 for
// a domain that sends only wanted mail, to 1 for one that sends only spam. It is 0 for a domain that is unknown or
// sends both.
func (r Reputation) For(login mail.Login, created, now mail.Time) float64 {
	today, account, provider := uint16(dayOf(now)), accountHash(login, created), accountHash(sharedLogin, 0)
	var all, own []Opinion
	accusers, wanted := 0, false
	trust := 0.25 + 0.75*float64(r.HamDays)/establishedDays
	for _, o := range r.Opinions {
		o = o.on(today)
		ham, spam := o.weights()
		if ham+spam == 0 {
			continue
		}
		if all = append(all, o); spam > ham {
			accusers++
		}
		if o.Account == account || o.Account == provider {
			if own = append(own, o); o.Trained < 0 {
				trust, wanted = 1, wanted || o.Account == account
			}
		}
	}
	if len(all) < minOpinions {
		all = own
	}
	result := combine(all, trust)
	switch {
	case wanted: // the account's own training outranks the votes of others
		return min(result, 0)
	case accusers < minOpinions:
		return min(result, max(combine(own, trust), 0))
	}
	return result
}

// combine returns the reputation that opinions amount to. trust is the share of a good reputation that counts.
func combine(opinions []Opinion, trust float64) float64 {
	var total, spam float64
	for _, o := range opinions {
		h, s := o.weights()
		total, spam = total+float64(h+s), spam+float64(s)
	}
	if total == 0 {
		return 0
	}
	share, confidence := spam/total, total/(total+maxWeight)
	switch {
	case share > badShare:
		return confidence * (share - badShare) / (1 - badShare)
	case share < goodShare:
		return -confidence * trust * (goodShare - share) / goodShare
	}
	return 0
}

func (r Reputation) isExpired(now mail.Time) bool {
	return !slices.ContainsFunc(r.Opinions, func(o Opinion) bool { return dayOf(now) < uint64(o.Day)+reputationDays })
}

func (r Reputation) isValid() bool {
	return len(r.Opinions) <= maxOpinions && r.HamDays <= establishedDays && !slices.ContainsFunc(r.Opinions, func(o Opinion) bool {
		return !inRange(int64(o.Ham), maxWeight) || !inRange(int64(o.Spam), maxWeight) || !inRange(int64(o.Trained)+maxWeight, 2*maxWeight)
	})
}

// Reputation returns the reputation of an organizational domain, which is the zero value if it has none.
func (r Reader) Reputation(domain mail.Domain) (Reputation, error) {
	rep, _, err := getLenient[Reputation](r.R, recordKey(sharedLogin, kindReputation, string(domain)))
	return rep, err
}

func (w *writer) vote(v Vote) error {
	key := recordKey(sharedLogin, kindReputation, string(v.Domain))
	old, exists, err := getLenient[Reputation](w.tx, key)
	if err != nil {
		return err
	}
	next, counted := old.With(v, w.now)
	if !counted {
		return nil
	}
	return w.put(key, kindReputation, exists, kv.Encode(next))
}
