// Package queuecmd implements the commands for queues and delivery: delivery, login, mailbox, mirror, queue and rule.
package queuecmd
