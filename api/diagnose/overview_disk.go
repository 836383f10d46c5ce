package diagnose

import (
	"fmt"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Disk describes the file system that contains the data directory. Sizes are in bytes.
type Disk struct {
	Total, Free int64 // Total is 0 if unknown
	DataDir     int64 // space used by the data directory
}

// isLowOnDisk reports whether any node is low on disk space or this node is not admitting mail, so that the
// overview needs advice on freeing space.
func (s *systemStats) isLowOnDisk(h *OverviewHandler) bool {
	if s.disk.Total > 0 && s.disk.Free < lowDiskBytes || h.Admit() != nil {
		return true
	}
	for i := range s.cluster.Members {
		if free := s.cluster.Members[i].DiskFree; free >= 0 && free < lowDiskBytes {
			return true
		}
	}
	return false
}

// measureTrash counts the removed and deleted messages that still use disk space.
func (h *OverviewHandler) measureTrash(stop <-chan struct{}) (out wire.Waiting, err error) {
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

// checkDisk warns if a node is low on disk space. The verdict is Bad once the node defers new mail, because that
// delays senders.
func (c *healthChecker) checkDisk(m *wire.ClusterMember) {
	free, name := m.DiskFree, "disk of "+m.Node
	if free < 0 && m.Node == c.h.NodeName && c.system.disk.Total > 0 {
		free = c.system.disk.Free
	}
	if reason := c.lowSpaceReason(m); reason != "" {
		c.report(wire.TopicDisk, name, wire.Bad, "removed", m.Node+" is deferring new mail: disk nearly full", reason+". Sending servers will queue their mail and retry.", c.freeSpaceAdvice(m))
		return
	}
	if free < 0 || free >= lowDiskBytes {
		c.reportOK(name)
		return
	}
	c.report(wire.TopicDisk, name, wire.Warn, "removed", fmt.Sprintf("Low disk space on %s: %s free", m.Node, mail.Size(free)), "The node stops accepting mail when the disk is nearly full.", c.freeSpaceAdvice(m))
}

// lowSpaceReason returns why an otherwise healthy node is deferring new mail for lack of disk space, or "" if it is
// not.
func (c *healthChecker) lowSpaceReason(m *wire.ClusterMember) string {
	if m.Node == c.h.NodeName {
		if err := c.h.Admit(); mail.KindOf(err) == mail.LowSpace {
			return err.Error()
		}
		return ""
	}
	w, _ := m.WarningsWithTopics().Find(wire.WarningLowSpace)
	return w.Reason
}

// freeSpaceAdvice lists what uses a node's disk space, how much it uses, and how to free it.
func (c *healthChecker) freeSpaceAdvice(m *wire.ClusterMember) string {
	text := ""
	if d := c.system.disk; m.Node == c.h.NodeName && d.Total > 0 {
		if used := d.Total - d.Free; d.DataDir < used/2 {
			text = fmt.Sprintf("Other files take up most of the space: of the %s in use, bsmtpd accounts for %s. "+
				"To find them: du -xh $(df --output=target %s | tail -1) | sort -h | tail. ", mail.Size(used), mail.Size(d.DataDir), c.h.DataDir)
		}
	}
	if t := c.system.trash; t.Messages > 0 {
		text += fmt.Sprintf("Removed mail still uses %s; to delete it permanently: bsmtpd queue purge ALL. ", mail.Size(t.Bytes))
	}
	if w := c.queues.Total; w.Messages > 0 {
		text += fmt.Sprintf("Queued mail uses %s; for a breakdown: bsmtpd queue summary --sort bytes. ", mail.Size(w.Bytes))
	}
	if stored := c.queues.mailboxes; stored.Messages > 0 {
		text += fmt.Sprintf("Mailboxes use %s. ", mail.Size(stored.Bytes))
	}
	if c.queues.quarantined > 0 {
		text += "For quarantine usage: bsmtpd queue summary --state quarantine --sort bytes. "
	}
	return text + "Unused space in the Raft log is reclaimed automatically."
}
