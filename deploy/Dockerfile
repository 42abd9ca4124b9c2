# The image of a node. Build it in the root of the repository:
#
#     docker build -t ringleader -f deploy/Dockerfile .
#
# To replicate a class of your own, such as Counter in counter.py, build a second image:
#
#     FROM ringleader
#     COPY counter.py /app/
#     ENV RINGLEADER_CLASS=counter:Counter

# Any image of Debian or Ubuntu will do, if its python3 is 3.14 or newer, with headers and venv.
ARG BASE=docker.io/library/python:3.15-slim

FROM ${BASE} AS build
RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev
RUN python3 -m venv /opt/pip && python3 -m venv --without-pip /opt/ringleader
COPY . /src
# The tests choose `unoptimized`, which compiles in half the time.
ARG RINGLEADER_BUILD=release
# With the cache, a later build compiles the extensions only if their sources have changed.
RUN --mount=type=cache,target=/var/cache/ringleader \
    RINGLEADER_CACHE=/var/cache/ringleader \
    /opt/pip/bin/pip --python /opt/ringleader/bin/python install --no-compile "/src[node]"
# A node cannot write bytecode here. This kind stays valid if a builder changes the files' times.
RUN find /opt/ringleader/lib/*/site-packages/numpy -name tests -prune -exec rm -r {} + && \
    python3 -m compileall -q --invalidation-mode unchecked-hash /opt/ringleader/lib

FROM ${BASE}
# The official images of Python come without the bytecode of the standard library.
RUN python3 -m compileall -q -x '/(tests?|site-packages|idlelib|tkinter|turtledemo)/' \
        "$(python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')" && \
    useradd --uid 10001 --user-group --home-dir /data --no-create-home ringleader && \
    install -d -o 10001 -g 10001 -m 700 /data && mkdir /app
COPY --from=build /opt/ringleader /opt/ringleader
ENV PATH=/opt/ringleader/bin:$PATH
ENV RINGLEADER_DIR=/data
WORKDIR /app
USER 10001:10001
VOLUME /data
# The ports for clients, for other nodes, and for monitoring.
EXPOSE 6379 16379 26379
HEALTHCHECK --interval=10s --timeout=5s --start-period=5m \
    CMD ["python3", "-I", "-S", "-c", "import http.client, os, sys; node = http.client.HTTPConnection('127.0.0.1', int(os.environ.get('RINGLEADER_HTTP_PORT') or 26379)); node.request('GET', '/health'); answer = node.getresponse(); print(answer.read().decode()); sys.exit(answer.status != 200)"]
# PID 1 would lose a SIGTERM that arrives while Python starts. This keeps the signal pending.
ENTRYPOINT ["env", "--block-signal=TERM", "ringleader"]
CMD ["serve"]
