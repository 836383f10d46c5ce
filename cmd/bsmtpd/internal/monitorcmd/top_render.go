package monitorcmd

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"golang.org/x/text/width"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// maxTopProblems limits the lines used for problems. "bsmtpd status --all" lists all of them.
const maxTopProblems = 3

// render lays out the view for a screen of the given size. A dimension of 0 is unlimited.
func (v *topView) render(columns, height int) []output.ScreenLine {
	lines := append(v.headerLines(), output.ScreenLine{})
	lines = append(lines, v.nodeLines()...)
	queues, sessions := v.queueLines(math.MaxInt), v.sessionLines()
	if available := height - len(lines) - 2; height > 0 { // sessions get two thirds, and each list may use the other's spare lines
		queues = v.queueLines(max(available/3, available-len(sessions), 0))
		if available -= len(queues); len(sessions) > available && available > 1 {
			sessions = append(sessions[:available-1], output.ScreenLine{Text: fmt.Sprintf("… and %d more", v.openSessions()-(available-2))})
		}
	}
	for _, section := range [][]output.ScreenLine{queues, sessions} {
		if len(section) > 1 {
			lines = append(append(lines, output.ScreenLine{}), section...)
		}
	}
	if height > 0 {
		lines = lines[:min(len(lines), height)]
	}
	for i := range lines {
		lines[i].Text = truncateToWidth(output.Sanitize(lines[i].Text), columns)
	}
	return lines
}

func (v *topView) openSessions() (n int) {
	for _, node := range v.Nodes {
		n += node.In + node.Out
	}
	return n
}

func (v *topView) headerLines() []output.ScreenLine {
	state, queued, problems := "counting", "counting", []output.ScreenLine(nil)
	if o := v.Overview; o != nil {
		state = "leader " + cmp.Or(o.Leader, "NONE")
		for _, f := range o.Checks {
			if label := map[wire.Verdict]string{wire.Bad: "ERROR", wire.Warn: "WARN"}[f.Verdict]; label != "" {
				if f.Name == "warning" { // Found only names the node
					f.Found += ": " + f.Why
				}
				problems = append(problems, output.ScreenLine{Text: fmt.Sprintf("%-8s %s", label, f.Found), Alarm: f.Verdict == wire.Bad})
			}
		}
		if len(problems) == 0 {
			state += ", no problems"
		} else if len(problems) > maxTopProblems {
			problems = append(problems[:maxTopProblems-1], output.ScreenLine{Text: fmt.Sprintf("%-8s and %d more: bsmtpd status --all", "", len(problems)-maxTopProblems+1)})
		}
		w := &o.Waiting
		queued = fmt.Sprintf("%s in %s, %s", output.Plural(w.Messages, "message"), output.Plural(w.Queues, "queue"), output.Size(w.Bytes))
		if w.OldestQueue != "" {
			queued += ", oldest " + output.Age(o.At, w.Oldest)
		}
	}
	if err := cmp.Or(v.liveErr, v.queuesErr); err != nil {
		state, problems = "showing stale data", []output.ScreenLine{{Text: "NO RESPONSE, retrying: " + err.Error(), Alarm: true}}
	}
	return slices.Concat([]output.ScreenLine{{Text: fmt.Sprintf("bsmtpd on %s, %s, %s", v.Node, time.Now().Format(time.TimeOnly), state), Heading: true}}, problems, []output.ScreenLine{
		{Text: fmt.Sprintf("per sec  %.1f in, %.1f out, %.1f rejected, %.1f deferred", v.Rates.In, v.Rates.Out, v.Rates.Rejected, v.Rates.Deferred)},
		{Text: "queued   " + queued},
	})
}

func (v *topView) nodeLines() []output.ScreenLine {
	rows := [][]string{{"NODE", "ROLE", ">DISK FREE", ">IN/S", ">OUT/S", ">OPEN IN", ">OPEN OUT", "STATE"}}
	for _, n := range v.Nodes {
		row := []string{n.Node, "-", "-", "-", "-", "-", "-", n.Unseen}
		if r, ok := v.ByNode[n.Node]; ok {
			row[3], row[4] = fmt.Sprintf("%.1f", r.In), fmt.Sprintf("%.1f", r.Out)
		}
		if n.Unseen == "" {
			row[5], row[6] = fmt.Sprint(n.In), fmt.Sprint(n.Out)
		}
		for _, m := range v.members() {
			if m.Node != n.Node || !m.Reachable {
				continue
			}
			if row[1], row[7] = m.Role, cmp.Or(n.Unseen, strings.Join(m.Reasons, "; "), "ready"); m.DiskFree >= 0 {
				row[2] = output.Size(m.DiskFree)
			}
		}
		rows = append(rows, row)
	}
	return alignRows(rows)
}

func (v *topView) members() []wire.ClusterMember {
	if v.Overview == nil {
		return nil
	}
	return v.Overview.Members
}

// queueLines returns at most height lines. The last one counts the queues that are not shown, if there are any.
func (v *topView) queueLines(height int) []output.ScreenLine {
	rows := [][]string{{"QUEUE", ">MESSAGES", ">SIZE", ">OLDEST", "REASON"}}
	for _, q := range v.LargestQueues {
		rows = append(rows, []string{q.Name, fmt.Sprint(q.Messages), output.Size(q.Bytes), output.Age(v.Overview.At, q.Oldest), delayReasonLabels[q.Why]})
	}
	lines := alignRows(rows)
	if height < 2 || v.moreQueues == 0 && len(lines) <= height {
		return lines[:min(len(lines), height)]
	}
	shown := min(len(lines), height-1)
	return append(lines[:shown], output.ScreenLine{Text: fmt.Sprintf("… and %d more: bsmtpd queue summary", v.moreQueues+len(lines)-shown)})
}

func (v *topView) sessionLines() []output.ScreenLine {
	type sessionWithAge struct {
		wire.LiveSession
		age time.Duration // measured by the clock of the session's node
	}
	var sessions []sessionWithAge
	for _, n := range v.Nodes {
		for _, s := range n.Sessions {
			sessions = append(sessions, sessionWithAge{s, n.At.Sub(s.Since)})
		}
	}
	slices.SortStableFunc(sessions, func(a, b sessionWithAge) int { return cmp.Compare(b.age, a.age) })
	rows := [][]string{{"SESSION", "DIR", "PEER", "FOR", ">AGE", ">MSGS", "STATE"}}
	for _, s := range sessions {
		direction, owner := "in", cmp.Or(string(s.Account), "-")
		if s.Out {
			direction = "out"
			_, owner, _ = strings.Cut(s.Via, "/")
		}
		rows = append(rows, []string{fmt.Sprintf("%s/%d", s.Node, s.Session), direction, cmp.Or(s.Peer, "-"), owner, output.Duration(s.age), fmt.Sprint(s.Messages), s.Doing})
	}
	return alignRows(rows)
}

// maxCellWidth keeps one long name from pushing other columns off the screen.
const maxCellWidth = 39

// alignRows formats rows as aligned lines. The first row has the column names, and the prefix ">" right-aligns a
// column.
func alignRows(rows [][]string) []output.ScreenLine {
	names := slices.Clone(rows[0])
	widths := make([]int, len(names))
	for _, row := range rows {
		for i := range row[:len(row)-1] {
			row[i] = truncateToWidth(output.Sanitize(strings.TrimPrefix(row[i], ">")), maxCellWidth)
			widths[i] = max(widths[i], len([]rune(row[i])))
		}
	}
	lines := make([]output.ScreenLine, len(rows))
	for n, row := range rows {
		for i := range row {
			if strings.HasPrefix(names[i], ">") {
				row[i] = fmt.Sprintf("%*s", widths[i], row[i])
			} else {
				row[i] = fmt.Sprintf("%-*s", widths[i], row[i])
			}
		}
		lines[n] = output.ScreenLine{Text: strings.TrimRight(strings.Join(row, "  "), " "), Heading: n == 0}
	}
	return lines
}

// truncateToWidth shortens text with an ellipsis to fit the given number of terminal columns. A width of 0 is
// unlimited.
func truncateToWidth(text string, columns int) string {
	used, cutAt := 0, 0 // cutAt is the last byte offset at which the ellipsis still fits
	for i, r := range text {
		if used < columns {
			cutAt = i
		}
		used++
		if k := width.LookupRune(r).Kind(); k == width.EastAsianWide || k == width.EastAsianFullwidth {
			used++
		}
		if columns > 0 && used > columns {
			return text[:cutAt] + "…"
		}
	}
	return text
}
