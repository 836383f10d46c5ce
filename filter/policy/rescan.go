package policy

import (
	"errors"
	"math"
	"strconv"

	"bsmtpd/spool"
)

// SpamNews identifies everything that a rescan for spam takes into account and that can change while mail waits. The zero
// value means that nothing has been learned.
type SpamNews struct {
	ProviderTraining uint64 // see learned.Vocabulary.Seq
	AccountTraining  uint64
	Campaigns        uint64 // see votes.Index.News
	AccountVotes     uint64 // see votes.Index.NewsOf
}

// MayRescanSpam reports whether a queued message can be rescanned for spam.
func MayRescanSpam(m *spool.Message) bool {
	first, _, _, _ := CutSummary(m.PrependHeaders)
	return first.Verdict == Accept && first.Base.IsSet && !m.Rescanned().IsReleased
}

// The errors of a requested rescan that has left a message unchanged because MayRescanSpam is false.
var (
	ErrExempt    = errors.New("the message is exempt from a rescan for spam, and there is no clamd")
	ErrVirusOnly = errors.New("the message is exempt from a rescan for spam, and was only checked for viruses")
)

// ScoreBase is what a rescan needs to know about the first verdict on an accepted message. It is stored in the summary
// header, so it follows the message through mirrors, moves and backups. Mail without one is not rescanned for spam, such
// as allowlisted mail and mail released from quarantine.
type ScoreBase struct {
	IsSet          bool
	Points         float64 // the score without the stages that a rescan repeats
	AuthorVerified bool    // the message has one From address, whose domain is authenticated
}

// The parameters of the summary header that hold a ScoreBase.
const (
	baseKey             = "base"
	verifiedAuthorParam = "author=verified"
)

// appendParams appends the parameters of b. The points are rounded down, so that a score just below the threshold does
// not reach it without a change.
func (b ScoreBase) appendParams(params []string) []string {
	if !b.IsSet {
		return params
	}
	const roundingError = 1e-6 // -0.2 must not become -0.21
	hundredths := math.Floor(b.Points*100 + roundingError)
	params = append(params, baseKey+"="+strconv.FormatFloat(hundredths/100, 'f', -1, 64))
	if b.AuthorVerified {
		params = append(params, verifiedAuthorParam)
	}
	return params
}

// parsePoints sets b from the value of the parameter baseKey.
func (b *ScoreBase) parsePoints(value string) {
	points, err := strconv.ParseFloat(value, 64)
	if err == nil && !math.IsNaN(points) && !math.IsInf(points, 0) {
		b.IsSet = true
		b.Points = points
	}
}
