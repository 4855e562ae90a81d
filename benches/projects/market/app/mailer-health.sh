#!/bin/sh
# The health check of the mailer. Only its heartbeat shows that it works.
case " $FIX " in
*" health "* | *" all "*) [ -n "$(find /tmp/heartbeat -newermt '5 seconds ago')" ] ;;
*) kill -0 1 ;;
esac
