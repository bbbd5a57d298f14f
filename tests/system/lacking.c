/* A preloaded library that makes the running kernel refuse the features named in $LACKING.
 *
 * An nft expression, a qdisc, a filter, an action and a link each carry their kind as netlink attribute 1. This
 * misspells it, so the kernel gives the error that it gives for a kind that it was built without.
 */
#define _GNU_SOURCE
#include <linux/netlink.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

static void misspell(int fd, char *data, size_t size)
{
	int domain = 0;
	socklen_t length = sizeof(domain);
	char *names = strdupa(getenv("LACKING"));

	if (getsockopt(fd, SOL_SOCKET, SO_DOMAIN, &domain, &length) || domain != AF_NETLINK)
		return;
	for (char *name; (name = strsep(&names, " "));) {
		struct nlattr header = { .nla_len = NLA_HDRLEN + strlen(name) + 1, .nla_type = 1 };

		for (char *at = data; at + header.nla_len <= data + size; at += NLA_ALIGNTO)
			if (!memcmp(at, &header, NLA_HDRLEN) && !memcmp(at + NLA_HDRLEN, name, strlen(name) + 1))
				at[NLA_HDRLEN] = 'X';
	}
}

ssize_t sendmsg(int fd, const struct msghdr *message, int flags)
{
	for (size_t i = 0; i < message->msg_iovlen; i++)
		misspell(fd, message->msg_iov[i].iov_base, message->msg_iov[i].iov_len);
	return syscall(SYS_sendmsg, fd, message, flags);
}

ssize_t send(int fd, const void *data, size_t size, int flags)
{
	misspell(fd, (char *)data, size);
	return syscall(SYS_sendto, fd, data, size, flags, NULL, 0);
}
