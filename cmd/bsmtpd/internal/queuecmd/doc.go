// Package queuecmd implements the commands for queues and delivery: delivery, login, mailbox, mirror, queue and rule.
// An [Action] describes an operation on messages, such as hold or remove.
package queuecmd
