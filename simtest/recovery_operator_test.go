package simtest

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// This file simulates an operator who does only what the program advises.

const (
	recoveryTimeout = 25 * time.Minute
	silenceTimeout  = 90 * time.Minute // in addition, for a destination to report that the source has forgotten a move
	checkTime       = 40 * time.Second // within which "status" reflects a fault or a command
	quietTime       = 2 * time.Minute  // for which "status" must report nothing, because some warnings take a while to appear
	spaceDelay      = 3 * time.Minute  // from a warning about a full bucket until the operator has added space
)

// status returns the problems that "bsmtpd status --all" reports, except those that the side had before any fault.
func (s *side) status() (findings []string) {
	s.must("status", s.node().callAPI(func(ctx context.Context, c *client.Client) error {
		overview, err := c.Overview(ctx)
		for _, f := range overview.Checks {
			if text := strings.Join([]string{f.Found, f.Why, f.Advice}, "; "); f.Verdict != wire.OK && !s.usual[text] {
				findings = append(findings, text)
			}
		}
		return err
	}))
	return findings
}

// recover follows the advice of both servers until they report nothing and work normally.
func (r *recoveryRun) recover() {
	time.Sleep(checkTime)
	fullSince, patience := map[string]time.Time{}, silenceTimeout
	for deadline, lastFinding := time.Now().Add(recoveryTimeout), time.Now(); ; time.Sleep(checkTime) {
		r.excuseClones()
		problems := r.followStatus(fullSince)
		switch {
		case len(problems) > 0:
			lastFinding = time.Now()
		case time.Since(lastFinding) < quietTime:
			continue
		case r.isMoveForgotten() && patience > 0:
			r.source.removeClone() // it may be in contact with the destination
			const step = 15 * time.Minute
			patience, deadline = patience-step, deadline.Add(step)
			time.Sleep(step)
			continue
		default:
			err := r.checkService()
			if err == nil && len(r.source.status())+len(r.destination.status()) == 0 {
				return
			}
			problems = []string{fmt.Sprint("status has reported nothing, but: ", err)}
			r.source.Logf("%s", problems[0])
		}
		if time.Now().After(deadline) {
			r.source.Fatalf("invariant %d: no recovery:\n%s", recoveryInvariant, strings.Join(problems, "\n"))
		}
	}
}

// followStatus follows the advice of each finding that an earlier command has not settled, and returns those findings.
func (r *recoveryRun) followStatus(fullSince map[string]time.Time) (problems []string) {
	for _, s := range r.sides() {
		for i, finding := range s.status() {
			if i > 0 && !slices.Contains(s.status(), finding) {
				continue
			}
			s.Logf("status of the %s: %s", s.name, finding)
			problems = append(problems, s.name+": "+finding)
			r.addSpace(s, finding, fullSince)
			if r.follow(s, finding) {
				time.Sleep(checkTime)
			}
		}
	}
	return problems
}

var fullPattern = regexp.MustCompile(`quota of the bucket|is full`)

// addSpace raises the quota of a prefix that a finding has reported as full for some time.
func (r *recoveryRun) addSpace(s *side, finding string, since map[string]time.Time) {
	for _, prefix := range []string{s.Config.Objects.Prefix, s.repoPrefix()} {
		if !fullPattern.MatchString(finding) || !strings.Contains(finding, strings.TrimSuffix(prefix, "/")) {
			continue
		}
		if since[prefix].IsZero() {
			since[prefix] = time.Now()
		}
		if time.Since(since[prefix]) >= spaceDelay {
			s.Logf("operator: adds space to %s", prefix)
			r.bucket.addSpace(prefix)
		}
	}
}

var (
	advicePattern    = regexp.MustCompile(`"bsmtpd ([^"]+)"|: bsmtpd ([^.;"]+)`)
	conditionPattern = regexp.MustCompile(`(?i)(?:^|\W)if ([^"]+), (?:run|set|stop)\b`)
	clausePattern    = regexp.MustCompile(`[;.] |\n`)
	elsewherePattern = regexp.MustCompile(`" there\b|run at the destination`)
	deletionPattern  = regexp.MustCompile(`the last backup from before (\S+Z)`)
)

// follow runs the commands of the clauses in a text, up to the first clause that changes something, and reports whether
// there was one. Clauses with a condition that holds come first. Each command must succeed.
func (r *recoveryRun) follow(s *side, text string) (acted bool) {
	var conditional, others []string
	for _, clause := range clausePattern.Split(text, -1) {
		switch condition := conditionPattern.FindStringSubmatch(clause); {
		case !advicePattern.MatchString(clause):
		case condition == nil:
			others = append(others, clause)
		case r.knows(s, condition[1]):
			conditional = append(conditional, clause)
		}
	}
	for _, clause := range append(conditional, others...) {
		at := s
		if elsewherePattern.MatchString(clause) {
			at = r.other(s)
		}
		for _, match := range advicePattern.FindAllStringSubmatch(clause, -1) {
			command := match[1] + match[2]
			if err := r.runAdvised(at, command, clause); err != nil {
				s.Fatalf("invariant %d: %q fails at the %s: %v\nThe advice was: %s", recoveryInvariant, command, at.name, err, text)
			}
			acted = acted || !r.findCommand(command).onlyReads
		}
		if acted {
			return true
		}
	}
	return false
}

// runAdvised fills in a command's placeholders, runs it, and notes what follows from it.
func (r *recoveryRun) runAdvised(s *side, command, clause string) error {
	var backupID string
	if strings.Contains(command, "BACKUP") {
		for _, b := range r.listBackups(s) {
			if b.At.UTC().Format(time.RFC3339) < deletionPattern.FindStringSubmatch(clause)[1] {
				backupID = b.ID
			}
		}
		if backupID == "" {
			return nil
		}
		r.noteRestored(s, backupID)
	}
	output, err := r.run(s, strings.NewReplacer("URL", r.proxy.url, "BACKUP", backupID).Replace(command))
	switch {
	case err != nil && strings.Contains(err.Error(), "a backup is already running"): // the schedule has come first
		return nil
	case fullPattern.MatchString(fmt.Sprint(output, err)) && (command == "backup create" || s.lacksMarker()):
		r.bucket.addSpace(s.repoPrefix()) // nothing can be deleted to make room, and the output asks for space
		r.bucket.addSpace(s.Config.Objects.Prefix)
		return r.runAdvised(s, command, clause)
	case err != nil && strings.Contains(err.Error(), "holds newer objects"): // without a marker, only the repair's listing shows that
		r.follow(s, err.Error())
		return nil
	case mail.CodeOf(err) == mail.CodeAccountMoving && strings.HasSuffix(command, "--remove-lost"): // only the repair knows whose mail is lost
		s.hasRemovedMail = true
		r.follow(s, err.Error())
		return nil
	case command == "cluster adopt" && s.sharesIDWithClone():
		time.Sleep(time.Second) // for a request of the clone that is on its way
		r.bucket.setMayOwn(s.clone, false)
	case strings.HasPrefix(command, "objects repair"):
		s.hasLostMail, s.isRepaired = output != "", output == ""
		s.hasRemovedMail = s.hasRemovedMail || strings.HasSuffix(command, "--remove-lost")
	case command == "backup create":
		s.isRepaired = false
	}
	return err
}

func (s *side) lacksMarker() bool {
	_, found := s.Store.object(s.Config.Objects.Prefix + objectMarker)
	return !found
}

// operatorFacts is what the operator knows without the program, by the words in which advice refers to it.
var operatorFacts = map[string]func(*recoveryRun, *side) bool{
	"this is the production server": always, // the clone keeps running, which is the harder case

	"mail has been deleted": always,
	"it has listed lost messages and the provider cannot recover their objects": func(_ *recoveryRun, s *side) bool { return s.hasLostMail },

	"the account's lost mail has been removed already": func(_ *recoveryRun, s *side) bool { return s.hasRemovedMail },
	"that mail has been repaired or removed":           func(_ *recoveryRun, s *side) bool { return s.isRepaired },

	"the destination serves the account, or its URL or CA has changed": destinationServes,
	"the destination serves the account":                               destinationServes,
	"no cluster serves it":                                             func(r *recoveryRun, _ *side) bool { return !r.destination.serves() },
	"the destination's URL has changed":                                never,
	"the destination is gone permanently":                              never,
	"it is gone permanently":                                           never,

	"it still serves or forwards the account, as after a restore": sourceIsActive,
	"it is gone or has ended the forwarding":                      sourceHasEnded,
	"the source is gone or has deleted the account":               sourceHasEnded,
	"the source still has the account's mail":                     sourceHasMail,
	"the source is gone or was restored":                          func(r *recoveryRun, s *side) bool { return r.source.isPutBack || sourceHasEnded(r, s) },
	"the source has all that mail":                                sourceServes,
	"its source has given up":                                     sourceServes,
	"its source has given that move up":                           sourceServes,
}

func destinationServes(r *recoveryRun, _ *side) bool { return r.destination.serves() }
func sourceServes(r *recoveryRun, _ *side) bool      { return r.source.serves() }
func sourceHasMail(r *recoveryRun, _ *side) bool {
	o := r.source.outgoing()
	if !o.IsActive() {
		return r.source.serves()
	}
	return !o.Deleting
}
func sourceIsActive(r *recoveryRun, s *side) bool { return !sourceHasEnded(r, s) }
func sourceHasEnded(r *recoveryRun, _ *side) bool {
	return !r.source.serves() && !r.source.outgoing().IsActive()
}
func never(*recoveryRun, *side) bool  { return false }
func always(*recoveryRun, *side) bool { return true }

// knows reports whether the condition of a piece of advice holds.
func (r *recoveryRun) knows(s *side, condition string) bool {
	if operatorFacts[condition] == nil {
		s.Fatalf("the operator cannot tell whether %q; see operatorFacts", condition)
	}
	return operatorFacts[condition](r, s)
}

// operatorCommand performs a command through the API. args holds the pattern's submatches.
type operatorCommand struct {
	pattern   string
	onlyReads bool
	run       func(ctx context.Context, c *client.Client, args []string) (output string, err error)
}

// prepare returns a function that runs a command on a side's current process. Any goroutine may call that.
func (r *recoveryRun) prepare(s *side, line string) func() (output string, err error) {
	command, machine := r.findCommand(line), s.node().proc.machine
	return func() (string, error) {
		c := client.Socket(machine, dataDir+"/admin.sock")
		defer c.Close()
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
		defer cancel()
		output, err := command.run(ctx, c, regexp.MustCompile(command.pattern).FindStringSubmatch(line))
		s.Logf("operator at the %s: %s: %q, error %v", s.name, line, output, err)
		return output, err
	}
}

func (r *recoveryRun) findCommand(line string) operatorCommand {
	for _, c := range slices.Concat(r.moveCommands(), storageCommands) {
		if regexp.MustCompile("^" + c.pattern + "$").MatchString(line) {
			return c
		}
	}
	r.source.Fatalf("the operator does not know the command %q", line)
	return operatorCommand{}
}

func noOutput[T any](_ T, err error) (string, error) { return "", err }

func (r *recoveryRun) moveCommands() []operatorCommand {
	return []operatorCommand{
		{`account move jansen --to (\S+) --to-token-file [A-Z_]+`, false, func(ctx context.Context, c *client.Client, args []string) (string, error) {
			return noOutput(c.StartMove(ctx, movedLogin, wire.StartMove{URL: args[1], CA: r.proxy.ca, Token: destinationToken, KeepSeconds: r.keepSeconds}))
		}},
		{`account move jansen --cancel( --force)?`, false, func(ctx context.Context, c *client.Client, args []string) (string, error) {
			return noOutput(c.CancelMove(ctx, movedLogin, wire.CancelMove{Force: args[1] != ""}))
		}},
		{`account move jansen --end-forwarding( --force)?`, false, func(ctx context.Context, c *client.Client, args []string) (string, error) {
			return noOutput(c.EndMoveForwarding(ctx, movedLogin, args[1] != ""))
		}},
		{`account move jansen --status`, true, func(ctx context.Context, c *client.Client, _ []string) (string, error) {
			m, err := c.Move(ctx, movedLogin)
			return m.Problem, err
		}},
	}
}

var storageCommands = []operatorCommand{
	{`queue retry (\S+)`, false, func(ctx context.Context, c *client.Client, args []string) (string, error) {
		return noOutput(c.RetryQueue(ctx, args[1]))
	}},
	{`queue purge --account jansen`, false, func(ctx context.Context, c *client.Client, _ []string) (string, error) {
		p, err := c.Act(ctx, wire.Action{Action: "purge", Filter: &wire.Filter{Account: movedLogin}}, nil)
		if err == nil && p.Failed > 0 {
			err = fmt.Errorf("%+v", p)
		}
		return "", err
	}},
	{`delivery resume all`, false, func(ctx context.Context, c *client.Client, _ []string) (string, error) {
		return "", c.Resume(ctx, "all")
	}},
	{`backup create`, false, func(ctx context.Context, c *client.Client, _ []string) (id string, err error) {
		err = c.CreateBackup(ctx, wire.CreateBackup{}, func(e wire.BackupEvent) error {
			if e.Created != nil {
				id = e.Created.ID
			}
			return nil
		})
		return id, err
	}},
	{`backup prune(?: --keep-last (\d+))?`, false, func(ctx context.Context, c *client.Client, args []string) (string, error) {
		last, _ := strconv.Atoi(args[1])
		return "", c.PruneBackups(ctx, wire.PruneBackups{Keep: wire.BackupRetention{Last: last}}, ignoreEvent)
	}},
	{`backup verify`, true, func(ctx context.Context, c *client.Client, _ []string) (string, error) {
		return "", c.VerifyBackups(ctx, wire.VerifyBackups{}, ignoreEvent)
	}},
	{`backup restore (\S+) --account jansen`, false, func(ctx context.Context, c *client.Client, args []string) (string, error) {
		return "", c.RestoreAccount(ctx, wire.RestoreAccount{Backup: args[1], Login: movedLogin}, ignoreEvent)
	}},
	{`cluster adopt`, false, func(ctx context.Context, c *client.Client, _ []string) (string, error) {
		adoption, err := c.AdoptCluster(ctx)
		return strings.Join(adoption.Warnings, "\n"), err
	}},
	{`objects repair( --remove-lost)?`, false, func(ctx context.Context, c *client.Client, args []string) (lost string, err error) {
		err = c.RepairObjects(ctx, wire.RepairObjects{RemoveLost: args[1] != ""}, func(e wire.BackupEvent) error {
			if o := e.ObjectsRestored; o != nil && o.Remaining.Messages > o.Removed {
				lost = fmt.Sprint(o.Remaining.Damaged)
			}
			return nil
		})
		return lost, err
	}},
	{`objects compact`, false, func(ctx context.Context, c *client.Client, _ []string) (string, error) {
		return noOutput(c.CompactObjects(ctx))
	}},
}

func ignoreEvent(wire.BackupEvent) error { return nil }
