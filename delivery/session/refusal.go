package session

import (
	"net/netip"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/rejection"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// refusal is a server's negative reply for one recipient.
type refusal struct {
	job     *job
	earlier spool.Deferral // the recipient's state before it
	stage   replyclass.Stage
	result  spool.RecipientResult
	at      mail.Time // see routeTimes.tick

	server       string // see conn.server
	host         string
	ip           netip.Addr
	lmtp         bool
	connectFault fault.Info // zero unless it stands for a failed connection

	isGroup        bool // a reply to the message data covers other recipients too
	isOnNewConn    bool // see isOnNewConn
	isInconclusive bool // it may concern only its connection, so it cannot bounce the copy
	isShared       bool // the reply was for another message to the same address
	wasProbed      bool // see rejectionJudge.nextWitness

	// These are set by rejectionJudge.judge.
	isAboutUser bool             // a customer's server may lack the recipient
	history     spool.Acceptance // only if isAboutUser
	facts       rejection.Case
	record      rejection.Record
}

func (r *refusal) class() replyclass.Class {
	return replyclass.Classify(r.stage, r.result.Reply).Class
}

func (r *refusal) domain() mail.Domain { return r.result.Address.Domain() }

// server returns the connection's server as "host:port", the format of a route.
func (c *conn) server() string { return c.hostPort }
