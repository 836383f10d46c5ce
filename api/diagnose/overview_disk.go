package diagnose

import (
	"fmt"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Disk is the file system of the data directory, in bytes.
type Disk struct {
	Total, Free int64 // Total 0: not known
	DataDir     int64 // what the data directory has of it
}

// short reports a disk of which somebody must hear what would free it.
func (a *around) short(h *OverviewHandler) bool {
	if a.disk.Total > 0 && a.disk.Free < lowDisk || h.Admit() != nil {
		return true
	}
	for i := range a.cluster.Members {
		if free := a.cluster.Members[i].DiskFree; free >= 0 && free < lowDisk {
			return true
		}
	}
	return false
}

// weighTrash counts what was removed and still takes room.
func (h *OverviewHandler) weighTrash(stop <-chan struct{}) (out wire.Waiting, err error) {
	for r := range h.Search.FindTrash(&queues.Matcher{State: wire.StateTrash, IncludeDeleted: true}, queues.Cursor{}, &err) {
		if out.Messages++; out.Messages%endpoint.PageSize == 0 && isClosed(stop) {
			return out, errStopped
		}
		out.Bytes += r.Message.Size
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return out, err
}

// disk tells of one that fills. That new mail is refused is wrong, not only worth a look: its senders wait.
func (l *look) disk(m *wire.ClusterMember) {
	free, name := m.DiskFree, "disk of "+m.Node
	if free < 0 && m.Node == l.h.Name && l.around.disk.Total > 0 {
		free = l.around.disk.Free
	}
	if why := l.refuses(m); why != "" {
		l.say(name, wire.Bad, "removed", m.Node+" is deferring new mail: disk nearly full", why+". Sending servers will queue their mail and retry.", l.makeRoom(m))
		return
	}
	if free < 0 || free >= lowDisk {
		l.fine(name)
		return
	}
	l.say(name, wire.Warn, "removed", fmt.Sprintf("Low disk space on %s: %s free", m.Node, mail.Size(free)), "The node stops accepting mail when the disk is nearly full.", l.makeRoom(m))
}

// refuses is why a node takes no new mail though it works otherwise; empty: it does.
func (l *look) refuses(m *wire.ClusterMember) string {
	if m.Node == l.h.Name {
		if err := l.h.Admit(); mail.KindOf(err) == mail.LowSpace {
			return err.Error()
		}
		return ""
	}
	for _, w := range m.Warnings {
		if why, ok := strings.CutPrefix(w, wire.Refusing); ok {
			return why
		}
	}
	return ""
}

// makeRoom names what frees space, with how much that is.
func (l *look) makeRoom(m *wire.ClusterMember) string {
	text := ""
	if d := l.around.disk; m.Node == l.h.Name && d.Total > 0 {
		if used := d.Total - d.Free; d.DataDir < used/2 {
			text = fmt.Sprintf("Other files take up most of the space: of the %s in use, bsmtpd accounts for %s. "+
				"To find them: du -xh $(df --output=target %s | tail -1) | sort -h | tail. ", mail.Size(used), mail.Size(d.DataDir), l.h.DataDir)
		}
	}
	if t := l.around.trash; t.Messages > 0 {
		text += fmt.Sprintf("Removed mail still uses %s; to delete it permanently: bsmtpd queue purge ALL. ", mail.Size(t.Bytes))
	}
	if w := l.waiting.Total; w.Messages > 0 {
		text += fmt.Sprintf("Queued mail uses %s; for a breakdown: bsmtpd queue summary --sort bytes. ", mail.Size(w.Bytes))
	}
	if stored := l.waiting.stored; stored.Messages > 0 {
		text += fmt.Sprintf("Mailboxes use %s. ", mail.Size(stored.Bytes))
	}
	if l.waiting.kept > 0 {
		text += "For quarantine usage: bsmtpd queue summary --state quarantine --sort bytes. "
	}
	return text + "Unused space in the Raft log is reclaimed automatically."
}
