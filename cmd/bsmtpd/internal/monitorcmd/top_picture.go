package monitorcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/text/width"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// topFindings are shown; "status --all" has all.
const topFindings = 3

// lines are the picture for a screen of so many characters and lines; 0: any number.
func (p *picture) lines(columns, height int) []output.ScreenLine {
	all := append(p.head(), output.ScreenLine{})
	all = append(all, p.nodes()...)
	queues, sessions := p.queues(), p.sessions()
	if room := height - len(all) - 2; height > 0 { // sessions get the greater half, and each what the other leaves
		queues = queues[:min(len(queues), max(room/3, room-len(sessions), 0))]
		if room -= len(queues); len(sessions) > room && room > 1 {
			sessions = append(sessions[:room-1], output.ScreenLine{Text: fmt.Sprintf("… and %d more", p.open()-(room-2))})
		}
	}
	for _, part := range [][]output.ScreenLine{queues, sessions} {
		if len(part) > 1 {
			all = append(append(all, output.ScreenLine{}), part...)
		}
	}
	if height > 0 {
		all = all[:min(len(all), height)]
	}
	for i := range all {
		all[i].Text = cutTo(output.Sanitize(all[i].Text), columns)
	}
	return all
}

func (p *picture) open() (n int) {
	for _, node := range p.Nodes {
		n += node.In + node.Out
	}
	return n
}

func (p *picture) head() []output.ScreenLine {
	state, waits, notes := "counting", "counting", []output.ScreenLine(nil)
	if o := p.Overview; o != nil {
		state = "leader " + cmp.Or(o.Leader, "NONE")
		for _, f := range o.Checks {
			if mark := map[wire.Verdict]string{wire.Bad: "ERROR", wire.Warn: "WARN"}[f.Verdict]; mark != "" {
				if f.Name == "warning" { // which only says who warns
					f.Found += ": " + f.Why
				}
				notes = append(notes, output.ScreenLine{Text: fmt.Sprintf("%-8s %s", mark, f.Found), Alarm: f.Verdict == wire.Bad})
			}
		}
		if len(notes) == 0 {
			state += ", no problems"
		} else if len(notes) > topFindings {
			notes = append(notes[:topFindings-1], output.ScreenLine{Text: fmt.Sprintf("%-8s and %d more: bsmtpd status --all", "", len(notes)-topFindings+1)})
		}
		w := &o.Waiting
		waits = fmt.Sprintf("%s in %s, %s", output.Plural(w.Messages, "message"), output.Plural(w.Queues, "queue"), output.Size(w.Bytes))
		if w.OldestQueue != "" {
			waits += ", oldest " + output.Age(o.At, w.Oldest)
		}
	}
	if err := cmp.Or(p.lost, p.uncounted); err != nil {
		state, notes = "showing stale data", []output.ScreenLine{{Text: "NO RESPONSE, retrying: " + err.Error(), Alarm: true}}
	}
	return slices.Concat([]output.ScreenLine{{Text: fmt.Sprintf("bsmtpd on %s, %s, %s", p.Node, time.Now().Format(time.TimeOnly), state), Heading: true}}, notes, []output.ScreenLine{
		{Text: fmt.Sprintf("per sec  %.1f in, %.1f out, %.1f rejected, %.1f deferred", p.Rates.In, p.Rates.Out, p.Rates.Refused, p.Rates.Deferred)},
		{Text: "queued   " + waits},
	})
}

func (p *picture) nodes() []output.ScreenLine {
	rows := [][]string{{"NODE", "ROLE", ">DISK FREE", ">IN/S", ">OUT/S", ">OPEN IN", ">OPEN OUT", "STATE"}}
	for _, n := range p.Nodes {
		row := []string{n.Node, "-", "-", "-", "-", "-", "-", n.Unseen}
		if r, ok := p.ByNode[n.Node]; ok {
			row[3], row[4] = fmt.Sprintf("%.1f", r.In), fmt.Sprintf("%.1f", r.Out)
		}
		if n.Unseen == "" {
			row[5], row[6] = fmt.Sprint(n.In), fmt.Sprint(n.Out)
		}
		for _, m := range p.members() {
			if m.Node != n.Node || !m.Reachable {
				continue
			}
			if row[1], row[7] = m.Role, cmp.Or(n.Unseen, strings.Join(m.Reasons, "; "), "ready"); m.DiskFree >= 0 {
				row[2] = output.Size(m.DiskFree)
			}
		}
		rows = append(rows, row)
	}
	return aligned(rows)
}

func (p *picture) members() []wire.ClusterMember {
	if p.Overview == nil {
		return nil
	}
	return p.Overview.Members
}

func (p *picture) queues() []output.ScreenLine {
	rows := [][]string{{"QUEUE", ">MESSAGES", ">SIZE", ">OLDEST", "REASON"}}
	for _, q := range p.Deepest {
		rows = append(rows, []string{q.Name, fmt.Sprint(q.Messages), output.Size(q.Bytes), output.Age(p.Overview.At, q.Oldest), reasonWords[q.Why]})
	}
	return aligned(rows)
}

func (p *picture) sessions() []output.ScreenLine {
	type aged struct {
		wire.LiveSession
		age time.Duration // by its node's clock
	}
	var all []aged
	for _, n := range p.Nodes {
		for _, s := range n.Sessions {
			all = append(all, aged{s, n.At.Sub(s.Since)})
		}
	}
	slices.SortStableFunc(all, func(a, b aged) int { return cmp.Compare(b.age, a.age) })
	rows := [][]string{{"SESSION", "DIR", "PEER", "FOR", ">AGE", ">MSGS", "STATE"}}
	for _, s := range all {
		way, whose := "in", cmp.Or(string(s.Account), "-")
		if s.Out {
			way = "out"
			_, whose, _ = strings.Cut(s.Via, "/")
		}
		rows = append(rows, []string{fmt.Sprintf("%s/%d", s.Node, s.Session), way, cmp.Or(s.Peer, "-"), whose, output.Duration(s.age), fmt.Sprint(s.Messages), s.Doing})
	}
	return aligned(rows)
}

// widestCell keeps one long name from pushing all else off the screen.
const widestCell = 39

// aligned makes lines of rows, the first of which has the names of the columns; ">" before one is for numbers.
func aligned(rows [][]string) []output.ScreenLine {
	names := slices.Clone(rows[0])
	widths := make([]int, len(names))
	for _, row := range rows {
		for i := range row[:len(row)-1] {
			row[i] = cutTo(output.Sanitize(strings.TrimPrefix(row[i], ">")), widestCell)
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

// cutTo leaves what fits into so many columns of a screen; 0: all.
func cutTo(text string, columns int) string {
	used, fits := 0, 0 // fits: bytes that leave room for a mark
	for i, r := range text {
		if used < columns {
			fits = i
		}
		used++
		if k := width.LookupRune(r).Kind(); k == width.EastAsianWide || k == width.EastAsianFullwidth {
			used++
		}
		if columns > 0 && used > columns {
			return text[:fits] + "…"
		}
	}
	return text
}
