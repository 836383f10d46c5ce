package filter

import (
	"context"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/classifier"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// outboundStages are the stages for outbound mail. There is no sender authentication, because the sender is known,
// and no attachment check, because acceptable file types are the recipient's choice.
var outboundStages = []struct {
	name string
	run  func(*messageScan, context.Context)
}{
	{"reading", (*messageScan).parse},
	{"engines", (*messageScan).runScanners},
	{"structure", (*messageScan).checkStructure},
	{"gtube", (*messageScan).checkGTUBE},
	{"words", (*messageScan).classifyOutbound},
}

// UnavailableScanner returns the name of a required scanner whose outage defers outbound mail, or "".
func (f *Filter) UnavailableScanner() string { return f.health.blockingScanner(time.Now()) }

// ScanOutbound scans a customer's outbound message for viruses and spam.
func (f *Filter) ScanOutbound(ctx context.Context, client policy.Client, login mail.Login, to []mail.Address, msg policy.Message) (policy.OutboundResult, error) {
	customer, err := f.deps.Directory.Customer(login)
	if err != nil {
		return policy.OutboundResult{}, err
	}
	tx := f.Begin(client)
	tx.owner = login
	rules := policy.Resolve(tx.config.defaults)
	account := &directory.Account{Login: customer}
	for _, a := range to {
		tx.rcpts = append(tx.rcpts, recipient{addr: a, domain: a.Domain(), account: account, holder: account, rules: &rules})
	}
	sc := &messageScan{Transaction: tx, msg: msg, outbound: true, rcptFindings: make([][]policy.Finding, len(tx.rcpts))}
	for _, stage := range outboundStages {
		sc.runStage(stage.name, func() { stage.run(sc, ctx) })
	}
	if sc.err != nil {
		return policy.OutboundResult{}, sc.err
	}
	out := sc.outboundVerdict(&rules)
	if out.Verdict == policy.Accept {
		sc.learnCorrespondents(login, to)
	}
	isSpam := out.Verdict == policy.Tag && out.Score >= rules.SpamScore // a scanner's outage can tag mail too
	isBounce := client.From.IsNull() && sc.report != ""
	if isSpam && !isBounce {
		fingerprint := classifier.NewCompactFingerprint(&sc.view)
		out.Spam = fingerprint.Encode()
	}
	f.metrics.outbound.WithLabelValues(out.Verdict.String()).Inc()
	return out, nil
}

// classifyOutbound scores the message without the customer's training, by which a spammer could clear their own mail.
func (sc *messageScan) classifyOutbound(context.Context) {
	f := sc.classifyWith(sc.filter.recorder.trainingOf(""))
	f.Score = sc.scannerScore.classifierShare(f.Score)
	sc.addFinding(f)
}

// outboundVerdict combines the findings for an outbound message. A virus or a scanner's verdict can reject it. The
// built-in classifier alone yields at most Tag, which marks it as suspicious.
func (sc *messageScan) outboundVerdict(rules *policy.Rules) (out policy.OutboundResult) {
	var scannerScore, classifierScore float64
	var notes []string
	verdict, unscanned := policy.Accept, ""
	for _, f := range slices.Concat(append([][]policy.Finding{sc.findings}, sc.rcptFindings...)...) {
		switch f.Class {
		case policy.Virus:
			return policy.OutboundResult{Verdict: policy.Reject, Virus: f.Virus, Reason: f.Note}
		case policy.Unscanned:
			if f.Hides&policy.HiddenVirus != 0 && verdict != policy.Reject { // a stage failed
				verdict, out.Reason = policy.Defer, f.Note
			}
		case policy.Forced:
			if f.Hides&policy.HiddenVirus != 0 {
				unscanned = f.Note
			}
			if verdict != policy.Reject && (f.Action > verdict || f.Action == policy.Reject) {
				verdict, out.Reason = f.Action, f.Note
			}
		case policy.Scored:
			if f.Stage == "words" {
				classifierScore = max(classifierScore, f.Score)
			} else {
				scannerScore += f.Score
			}
			if f.Score > 0 && f.Note != "" && !slices.Contains(notes, f.Note) {
				notes = append(notes, f.Note)
			}
		}
	}
	out.Score = scannerScore + classifierScore
	switch {
	case verdict == policy.Reject || verdict == policy.Defer:
		out.Verdict = verdict
		return out
	case scannerScore >= rejectScore:
		out.Verdict = policy.Reject
	case unscanned != "": // outbound mail has no quarantine
		return policy.OutboundResult{Verdict: policy.Reject, Unscanned: true, Reason: unscanned}
	case verdict > policy.Accept || out.Score >= rules.SpamScore:
		out.Verdict = policy.Tag
	}
	if out.Verdict > policy.Accept && len(notes) > 0 {
		out.Reason = strings.Join(notes, ", ")
	}
	return out
}
