package bodysync

import "time"

// Phase is a step of a catch-up.
type Phase string

// The phases, in order. The first two repeat for the mail that arrives meanwhile.
const (
	PhaseComparing  Phase = "comparing"  // finding the bodies that the node lacks
	PhaseBodies     Phase = "bodies"     // fetching them
	PhaseState      Phase = "state"      // receiving the snapshot
	PhaseInstalling Phase = "installing" // installing it
)

// Cause classifies why a catch-up is stuck.
type Cause string

// The causes. The node keeps retrying in each case.
const (
	CauseDiskSpace Cause = "disk_space" // the node's disk is too full
	CauseSource    Cause = "source"     // the leader is unreachable, or cannot send
	CauseInstall   Cause = "install"    // the snapshot was not received or installed
	CauseLocal     Cause = "local"      // the node cannot read or write its state store
)

// Progress describes a node that is catching up from a snapshot.
type Progress struct {
	Phase     Phase         `json:"phase"`
	Source    string        `json:"source"`              // the node that sends the data
	Done      int64         `json:"done"`                // bytes of this phase
	Total     int64         `json:"total"`               // 0 while it is unknown
	Rate      int64         `json:"rate,omitempty"`      // bytes per second; 0 if unknown
	Remaining time.Duration `json:"remaining,omitempty"` // of this phase, in nanoseconds; 0 if unknown
	Cause     Cause         `json:"cause,omitempty"`     // empty unless the node is stuck
	Stuck     string        `json:"stuck,omitempty"`     // explains Cause to the operator
}

// rateWindow is the minimum time over which the rate is averaged, once a transfer has run that long.
const rateWindow = 10 * time.Second

// meter adds the rate and the remaining time to a Progress.
type meter struct {
	Progress
	older, newer sample // the rate is measured from older
}

// sample is the value of Progress.Done at some time.
type sample struct {
	at   time.Time
	done int64
}

// start begins to measure the transfer of the given number of bytes, in addition to those that are done.
func (m *meter) start(now time.Time, bytes int64) {
	m.Total = m.Done + bytes
	m.older = sample{now, m.Done}
	m.newer = m.older
}

// add counts transferred bytes, which show that the node is not stuck.
func (m *meter) add(now time.Time, bytes int64) {
	m.Done += bytes
	m.Total = max(m.Total, m.Done)
	m.Cause, m.Stuck = "", ""
	if now.Sub(m.newer.at) >= rateWindow {
		m.older, m.newer = m.newer, sample{now, m.Done}
	}
}

func (m *meter) read(now time.Time) Progress {
	p := m.Progress
	elapsed := now.Sub(m.older.at).Seconds()
	if p.Cause != "" || elapsed <= 0 || p.Phase != PhaseBodies && p.Phase != PhaseState {
		return p
	}
	if p.Rate = int64(float64(p.Done-m.older.done) / elapsed); p.Rate > 0 {
		const maxSeconds = 1 << 32 // prevents an overflow
		p.Remaining = time.Duration(min((p.Total-p.Done+p.Rate-1)/p.Rate, maxSeconds)) * time.Second
	}
	return p
}
