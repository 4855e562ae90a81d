FROM python:3.11
RUN pip install --no-cache-dir psycopg2
WORKDIR /app
COPY shop.py ./
COPY migrations migrations
USER nobody
CMD ["python3", "shop.py"]
